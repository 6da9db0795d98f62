//! `skiff status --risks`: prints what the loss of each machine would cost, and the missing precautions.

use serde_json::json;
use skiff_client::Request;
use skiff_diagnosis::risks::Risks;

use crate::args::FindingsArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::{print, table::Table};

pub(super) async fn run(
    cluster: &Cluster,
    status: Request,
    args: &FindingsArgs,
) -> Result<(), CliError> {
    let risks: Risks = cluster.client.json(status.query("risks", "true")).await?;
    match args.output {
        Some(format) => print::document(format, &json!(risks)),
        None => print::text(&screen(&risks)),
    }
}

fn screen(risks: &Risks) -> String {
    let mut table = Table::new(&["APPLICATION", "WITHOUT", "DOWNTIME", "DATA"]);
    for loss in &risks.losses {
        table.row(loss.cells().into());
    }
    let mut text = if risks.losses.is_empty() {
        "No application runs yet.\n".to_owned()
    } else {
        table.text(true)
    };
    text += if risks.precautions.is_empty() {
        "\nNo precaution is missing.\n"
    } else {
        "\nMissing precautions:\n"
    };
    for precaution in &risks.precautions {
        text += &format!("  {}\n    {}\n", precaution.summary, precaution.remedy);
    }
    for what in &risks.unchecked {
        text += &format!("\nNot checked: {what}.\n");
    }
    text
}
