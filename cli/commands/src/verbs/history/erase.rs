//! `skiff history --erase`. It succeeds only if every server has confirmed the erasure.

use http::Method;
use skiff_api::finding::Reference;
use skiff_api::{Key, protocol};
use skiff_client::{Request, request::about};
use skiff_engine::journal::ErasureReport;

use crate::args::HistoryArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

pub(super) async fn run(
    cluster: &Cluster,
    key: &Key,
    revision: u64,
    args: &HistoryArgs,
) -> Result<(), CliError> {
    let request = Request {
        method: Method::POST,
        ..about(protocol::JOURNAL_ERASE, key).query("revision", revision.to_string())
    };
    let found = cluster.client.json(request.clone().query("dryRun", "All"));
    let ErasureReport { version, .. } = found.await?;
    print::note(&format!(
        "This erases {} as it was from revision {} until revision {} replaced it. Other versions stay, even if they have the same values.",
        Reference::from(key),
        version.from,
        version.until
    ));
    if !args.yes && !print::confirm("Erase it for good?", "nothing was erased")? {
        return Err(CliError::usage("nothing was erased"));
    }
    let report: ErasureReport = cluster.client.json(request).await?;
    if let Some(format) = args.output {
        print::document(format, &serde_json::json!(report))?;
    } else {
        for server in &report.erased {
            print::line(&format!("server {server}: erased from the journal"))?;
        }
        for (server, why) in &report.pending {
            print::line(&format!("server {server}: NOT erased yet: {why}"))?;
        }
    }
    print::note(
        "Backups keep their copies, and so does the encrypted Raft log until it is compacted. Change a password that was exposed.",
    );
    if report.pending.is_empty() {
        Ok(())
    } else {
        Err(CliError::usage(
            "not every server has confirmed; each erases the version once it is reachable and upgraded. Repeat this command to check",
        ))
    }
}
