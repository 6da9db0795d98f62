//! `skiff cluster remove`, `promote` and `transfer`. Each sends one request, which the server validates.

use http::Method;
use serde_json::{Value, json};
use skiff_api::protocol;
use skiff_client::Request;

use crate::args::{MemberArgs, TransferArgs};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Removes a server.
pub(crate) async fn remove(cluster: &Cluster, args: &MemberArgs) -> Result<(), CliError> {
    let body = json!({"name": args.member, "force": args.force});
    let removed = post(cluster, protocol::CLUSTER_REMOVE, &body).await?;
    print::line(&format!("server/{} removed", name(&removed)))?;
    print::note("Stop the server on its machine. Move its data directory away before it rejoins.");
    Ok(())
}

/// Promotes a server to a voter.
pub(crate) async fn promote(cluster: &Cluster, args: &MemberArgs) -> Result<(), CliError> {
    let body = json!({"name": args.member, "force": args.force});
    let promoted = post(cluster, protocol::CLUSTER_PROMOTE, &body).await?;
    print::line(&format!("server/{} is now a voter", name(&promoted)))
}

/// Transfers leadership to another server.
pub(crate) async fn transfer(cluster: &Cluster, args: &TransferArgs) -> Result<(), CliError> {
    let body = json!({"to": args.to});
    let leader = post(cluster, protocol::CLUSTER_TRANSFER, &body).await?;
    print::line(&format!("server/{} is now the leader", name(&leader)))
}

/// Posts `body` as JSON to `path` and returns the response.
pub async fn post(cluster: &Cluster, path: &str, body: &Value) -> Result<Value, CliError> {
    let request = Request::new(Method::POST, path).json("application/json", body)?;
    Ok(cluster.client.json(request).await?)
}

fn name(server: &Value) -> &str {
    json::text(server, "/name")
}
