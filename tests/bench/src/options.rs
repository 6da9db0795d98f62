//! The command-line options of the benchmarks.

use std::path::PathBuf;
use std::str::FromStr;

/// The default duration of each of the two parts of `slowdisk`, in minutes.
const MINUTES: u32 = 10;
/// The default number of leader kills in `failover`.
const KILLS: u32 = 30;
/// The default number of simulated power cuts in `outage`.
const OUTAGES: u32 = 20;
/// The default number of `gateway` rounds for each proxy and connection count, and of `network` rounds for each path.
const ROUNDS: u32 = 5;
/// The default number of nodes in `scale`.
const NODES: u32 = 5000;
/// The default number of rounds in `versus`, each of which starts new clusters.
const VERSUS_ROUNDS: u32 = 3;
/// The default number of pods in `schedule`.
const PODS: u32 = 50_000;
/// The default number of megabytes that `streams` copies.
const MEGABYTES: u32 = 1000;

/// The parsed command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// The benchmarks to run; empty means all.
    pub(crate) names: Vec<String>,
    /// The file to which the results are written as JSON.
    pub(crate) json: Option<PathBuf>,
    /// The file with Gateway API's CRDs, for `httproute`.
    pub(crate) bundle: Option<PathBuf>,
    /// Another build of Skiff, for `baseline`, `deploy`, `instructions`, `status` and `volume`.
    pub(crate) binary: Option<PathBuf>,
    /// The duration of each part of `slowdisk`, in minutes.
    pub(crate) minutes: u32,
    /// How many leaders `failover` kills.
    pub(crate) kills: u32,
    /// How often `outage` cuts the power of a node.
    pub(crate) outages: u32,
    /// How many rounds `gateway` runs for each proxy, `network` for each path, and `volume` for each class.
    pub(crate) rounds: u32,
    /// How many nodes the larger cluster of `scale` has.
    pub(crate) nodes: u32,
    /// How many rounds `versus` runs, and how often `peers` cuts the power of a follower. `--rounds` sets this too.
    pub(crate) versus_rounds: u32,
    /// How many pods `schedule` schedules.
    pub(crate) pods: u32,
    /// How many megabytes `streams` copies.
    pub(crate) megabytes: u32,
}

impl Options {
    /// Parses the arguments. `known` lists the valid benchmark names.
    ///
    /// # Errors
    /// A message that describes the invalid argument.
    pub(crate) fn parse(
        args: impl IntoIterator<Item = String>,
        known: &[&str],
    ) -> Result<Self, String> {
        let mut options = Self {
            names: Vec::new(),
            json: None,
            bundle: None,
            binary: None,
            minutes: MINUTES,
            kills: KILLS,
            outages: OUTAGES,
            rounds: ROUNDS,
            nodes: NODES,
            versus_rounds: VERSUS_ROUNDS,
            pods: PODS,
            megabytes: MEGABYTES,
        };
        let mut args = args.into_iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--json" => options.json = Some(value(&arg, args.next())?),
                "--bundle" => options.bundle = Some(value(&arg, args.next())?),
                "--binary" => options.binary = Some(value(&arg, args.next())?),
                "--minutes" => options.minutes = at_least_one(&arg, args.next())?,
                "--kills" => options.kills = at_least_one(&arg, args.next())?,
                "--outages" => options.outages = at_least_one(&arg, args.next())?,
                "--megabytes" => options.megabytes = at_least_one(&arg, args.next())?,
                "--nodes" => options.nodes = at_least_one(&arg, args.next())?,
                "--pods" => options.pods = at_least_one(&arg, args.next())?,
                "--rounds" => {
                    options.rounds = at_least_one(&arg, args.next())?;
                    options.versus_rounds = options.rounds;
                }
                name if known.contains(&name) => options.names.push(arg),
                other => return Err(format!("unknown benchmark `{other}`")),
            }
        }
        let comparison =
            options.names.iter().find(|name| ["baseline", "status"].contains(&name.as_str()));
        if let Some(name) = comparison
            && options.binary.is_none()
        {
            return Err(format!("{name} needs --binary FILE"));
        }
        Ok(options)
    }

    /// Whether the benchmark is selected.
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|wanted| wanted == name)
    }
}

fn at_least_one(flag: &str, text: Option<String>) -> Result<u32, String> {
    let number = value(flag, text)?;
    if number == 0 {
        return Err(format!("{flag}: must be at least 1"));
    }
    Ok(number)
}

fn value<T: FromStr>(flag: &str, text: Option<String>) -> Result<T, String> {
    let text = text.ok_or_else(|| format!("{flag}: a value is required"))?;
    text.parse().map_err(|_| format!("{flag}: `{text}` is not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_have_their_documented_defaults_and_invalid_ones_are_refused() {
        let usual = [MINUTES, KILLS, OUTAGES, ROUNDS];
        let cases = [
            ("", Ok((true, true, usual))),
            ("boot", Ok((true, false, usual))),
            ("pods --minutes 1", Ok((false, true, [1, KILLS, OUTAGES, ROUNDS]))),
            ("boot --kills 3 pods", Ok((true, true, [MINUTES, 3, OUTAGES, ROUNDS]))),
            ("--outages 4", Ok((true, true, [MINUTES, KILLS, 4, ROUNDS]))),
            ("--rounds 2 boot", Ok((true, false, [MINUTES, KILLS, OUTAGES, 2]))),
            ("--kills 0", Err("--kills: must be at least 1")),
            ("--kills", Err("--kills: a value is required")),
            ("--minutes soon", Err("--minutes: `soon` is not a number")),
            ("baseline", Err("baseline needs --binary FILE")),
            ("bots", Err("unknown benchmark `bots`")),
        ];
        for (line, expected) in cases {
            let args = line.split_whitespace().map(str::to_owned);
            let parsed = Options::parse(args, &["baseline", "boot", "pods"]);
            let seen = parsed.map(|it| {
                let numbers = [it.minutes, it.kills, it.outages, it.rounds];
                (it.wants("boot"), it.wants("pods"), numbers)
            });
            assert_eq!(seen, expected.map_err(str::to_owned), "{line}");
        }
    }
}
