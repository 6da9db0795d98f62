//! `skiff dns`: a node's resolver as a process of its own. Agents start it; people need not.

use skiff_network::dns::process::{ProcessConfig, run as answer};

use crate::args::DnsArgs;
use crate::error::CliError;
use crate::process;

/// What the process is called.
const NAME: &str = "skiff-dns";

/// Answers until there is nobody left to answer to, or until it is stopped.
pub(crate) async fn run(args: DnsArgs) -> Result<(), CliError> {
    process::detach(NAME);
    process::start_log(&args.log, "info");
    let config = ProcessConfig {
        listen: args.listen,
        dir: args.dir,
        domain: args.cluster_domain,
        ranges: args.range,
        resolv_conf: args.resolv_conf,
    };
    let doing = format!("cannot answer names at {}", config.listen);
    tokio::select! {
        ended = answer(config) => ended.map_err(|source| process::process(doing, source)),
        stopped = process::until_stopped() => stopped,
    }
}
