//! Logging flags of the long-running commands.

use clap::Args;
use tracing_subscriber::EnvFilter;

/// Logging flags shared by all long-running commands.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct LogArgs {
    /// Log level: error, warn, info, debug, trace or off; can be set per module, as in warn,skiff_network=debug
    /// [default: info, or warn for `skiff dev`]
    #[arg(long, value_name = "FILTER", env = "SKIFF_LOG", value_parser = filter)]
    pub log: Option<String>,
    /// Log as JSON, one object per line
    #[arg(long, env = "SKIFF_LOG_JSON")]
    pub log_json: bool,
}

impl LogArgs {
    /// Reads the filter from `SKIFF_LOG`, for commands that have no logging flags.
    pub(crate) fn from_env() -> Self {
        let wanted = std::env::var("SKIFF_LOG").ok();
        Self { log: wanted.filter(|text| filter(text).is_ok()), log_json: false }
    }
}

/// The valid log level names.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Validates a `tracing` filter. `tracing` reads an unknown bare word as a module name, so a misspelled level would
/// disable all logging. Bare words must therefore be levels or start with `skiff`.
fn filter(text: &str) -> Result<String, String> {
    let words = text.split(',').map(str::trim);
    let odd = words.filter(|word| !word.is_empty() && !word.contains(['=', '[']));
    let is_level = |word: &str| LEVELS.contains(&word.to_lowercase().as_str());
    if let Some(word) = odd.into_iter().find(|word| !is_level(word) && !word.starts_with("skiff")) {
        return Err(format!("{word:?} is not one of {}", LEVELS.join(", ")));
    }
    let parsed = EnvFilter::try_new(text);
    parsed.map(|_| text.to_owned()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_level_is_an_error() {
        let cases = [
            ("debug", true),
            ("WARN", true),
            ("info,skiff_network=debug", true),
            ("skiff_network", true),
            ("debgu", false),
            ("info,skiff_network=loud", false),
            ("", true),
        ];
        for (text, expected) in cases {
            assert_eq!(filter(text).is_ok(), expected, "{text:?}");
        }
    }
}
