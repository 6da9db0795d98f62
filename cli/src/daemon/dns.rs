//! `skiff dns`: runs a node's DNS server as a separate process. The agent starts it.

use skiff_commands::output::error::CliError;
use skiff_commands::process;
use skiff_network::dns::process::{ProcessConfig, run as answer};

use crate::args::DnsArgs;
use crate::log;

/// The process name.
const NAME: &str = "skiff-dns";

/// Serves DNS until no client is left or a stop signal arrives.
pub(crate) async fn run(args: DnsArgs) -> Result<(), CliError> {
    super::helpers::detach(NAME);
    log::start(&args.log, "info");
    let config = ProcessConfig {
        listen: args.listen,
        dir: args.dir,
        domain: args.cluster_domain,
        ranges: args.range,
        resolv_conf: args.resolv_conf,
    };
    let doing = format!("cannot serve DNS at {}", config.listen);
    tokio::select! {
        ended = answer(config) => ended.map_err(|source| CliError::process(doing, source)),
        stopped = process::until_stopped() => stopped,
    }
}
