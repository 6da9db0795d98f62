//! `skiff get --raw`: prints the response to a GET request as it arrives, unchanged.

use skiff_client::Request;

use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

pub(super) async fn run(cluster: &Cluster, path: &str) -> Result<(), CliError> {
    let request = Request::get(target(path)?).accept("application/json, */*");
    let mut body = cluster.client.stream(request).await?;
    while let Some(piece) = body.next().await? {
        print::bytes(&piece)?;
    }
    Ok(())
}

/// The path and query, with the characters encoded that a URL cannot have, such as the spaces of a selector.
fn target(path: &str) -> Result<String, CliError> {
    // The path is appended to the server's URL, so anything else could change the host.
    if !path.starts_with('/') {
        return Err(CliError::Usage(format!(
            "--raw must be a URL path, such as /api/v1/nodes, but is {path:?}"
        )));
    }
    let encoded = path.bytes().map(|byte| {
        if byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    });
    Ok(encoded.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_is_accepted_and_made_a_valid_url() {
        for (path, expected) in [
            ("/api?a=b%3Dc&d", Some("/api?a=b%3Dc&d")),
            ("/p?s=a in (é)", Some("/p?s=a%20in%20(%C3%A9)")),
            ("api/v1", None),
            (".example/api", None),
            ("https://example/api", None),
            ("", None),
        ] {
            assert_eq!(target(path).ok().as_deref(), expected, "{path}");
        }
    }
}
