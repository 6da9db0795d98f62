//! `skiff version`: prints the client and server versions.

use serde_json::{Value, json};
use skiff_client::Request;

use crate::args::{Connection, VersionArgs};
use crate::client::connect;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The client version, with Kubernetes' `v` prefix.
const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// Runs `skiff version`. If the server is unreachable, prints the client version and then fails.
pub(crate) async fn run(connection: &Connection, args: &VersionArgs) -> Result<(), CliError> {
    let server = if args.client { Ok(None) } else { server(connection).await.map(Some) };
    let known = server.as_ref().ok().and_then(Option::as_ref);
    let mut all = json!({"clientVersion": {"gitVersion": VERSION}});
    if let (Some(version), Some(fields)) = (known, all.as_object_mut()) {
        fields.insert("serverVersion".to_owned(), version.clone());
    }
    match args.output {
        Some(format) => print::document(format, &all)?,
        None => {
            print::line(&format!("Client Version: {VERSION}"))?;
            if let Some(version) = known {
                let version = json::text(version, "/gitVersion");
                print::line(&format!("Server Version: {version}"))?;
            }
        }
    }
    server.map(drop)
}

async fn server(connection: &Connection) -> Result<Value, CliError> {
    let cluster = connect::connect(connection)?;
    Ok(cluster.client.json(Request::get("/version")).await?)
}
