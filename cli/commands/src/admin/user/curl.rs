//! `skiff user add --curl`: turns a new user's kubeconfig into one PEM file and a curl command. Never prints the key.

use std::io::Write as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use skiff_api::protocol;
use skiff_client::Server;

use crate::output::error::CliError;
use crate::output::file;
use crate::output::print::quote;

const DRAFT_PREFIX: &str = ".skiff-user-";

/// The parts of a kubeconfig that a server has issued.
#[derive(Deserialize)]
struct Issued {
    clusters: [NamedCluster; 1],
    users: [NamedUser; 1],
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Endpoint,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Endpoint {
    server: String,
    certificate_authority_data: String,
}

#[derive(Deserialize)]
struct NamedUser {
    user: KeyPair,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct KeyPair {
    client_certificate_data: String,
    client_key_data: String,
}

/// Fails if `path` cannot be written, so that no certificate is issued in vain.
pub(super) fn check_writable(path: &Path) -> Result<(), CliError> {
    // The file is renamed into place, which would replace a link or a device such as /dev/stdout.
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(CliError::Usage(format!(
            "{} is not a regular file; give --curl the name of a file",
            path.display()
        )));
    }
    file::temporary(path, DRAFT_PREFIX).map(drop)
}

/// Writes the certificate, its key and the CAs to `path`, and returns the command that uses them. `contacted` are the
/// servers that this command was given.
pub(super) fn save(
    kubeconfig: &str,
    path: &Path,
    contacted: &[Server],
) -> Result<String, CliError> {
    const UNREADABLE: &str = "cannot read the server's response";
    let Issued { clusters: [NamedCluster { cluster }], users: [NamedUser { user }] } =
        serde_yaml::from_str(kubeconfig).map_err(|source| CliError::process(UNREADABLE, source))?;
    let failed = CliError::file("write", path);
    let mut draft = file::temporary(path, DRAFT_PREFIX)?;
    // curl takes the first certificate for the client's.
    for part in
        [user.client_certificate_data, user.client_key_data, cluster.certificate_authority_data]
    {
        let pem = STANDARD.decode(part);
        let pem = pem.map_err(|source| CliError::process(UNREADABLE, source))?;
        draft.write_all(&pem).map_err(failed)?;
    }
    if let Some((uid, gid)) = sudo_user() {
        std::os::unix::fs::fchown(&draft, Some(uid), Some(gid)).map_err(failed)?;
    }
    file::persist(draft, path).map_err(failed)?;
    let server: Server = cluster.server.parse()?;
    // Only the contacted server knows which name its certificate has.
    let known = contacted.iter().find(|known| known.authority() == server.authority());
    Ok(command(&path.to_string_lossy(), known.unwrap_or(&server)))
}

/// The user and group that ran `sudo`. They get the file, because they will run curl without it.
fn sudo_user() -> Option<(u32, u32)> {
    let id = |name| std::env::var(name).ok()?.parse().ok();
    id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| rustix::process::geteuid().is_root())
}

fn command(file: &str, server: &Server) -> String {
    // In --cert, a colon starts the password.
    let certificate = file.replace('\\', r"\\").replace(':', r"\:");
    let mut words = vec!["curl", "--cacert", file, "--cert", &certificate];
    let route = format!("::{}", server.authority());
    let mut url = server.uri(protocol::STATUS);
    if server.tls_name() != server.host() {
        let named = Server::at(server.tls_name(), server.port());
        url = url.replacen(&server.authority(), &named.authority(), 1);
        words.extend(["--connect-to", &route]);
    }
    words.push(&url);
    let quoted: Vec<String> = words.into_iter().map(quote).collect();
    quoted.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_survives_odd_file_names_and_addresses() {
        let plain = Server::at("10.0.0.1", 6443);
        let balancer = plain.clone().with_tls_name(Some("kubernetes".into()));
        let cases = [
            ("a.pem", &plain, "--cacert a.pem --cert a.pem https://10.0.0.1:6443/skiff/v1/status"),
            (
                "a b:c",
                &Server::at("2001:db8::1", 6443),
                r"--cacert 'a b:c' --cert 'a b\:c' 'https://[2001:db8::1]:6443/skiff/v1/status'",
            ),
            (
                "a",
                &balancer,
                "--cacert a --cert a --connect-to ::10.0.0.1:6443 https://kubernetes:6443/skiff/v1/status",
            ),
        ];
        for (file, server, expected) in cases {
            assert_eq!(command(file, server), format!("curl {expected}"));
        }
    }

    #[test]
    fn only_a_regular_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        std::fs::write(path("old"), "").unwrap();
        std::os::unix::fs::symlink("old", path("link")).unwrap();
        for (name, is_writable) in
            [("new", true), ("old", true), ("link", false), (".", false), ("absent/new", false)]
        {
            assert_eq!(check_writable(&path(name)).is_ok(), is_writable, "{name}");
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 2);
    }
}
