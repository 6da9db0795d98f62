//! Asks Git which commit of which repository a directory has. Without Git or a checkout, the source is unknown.

use std::path::Path;
use std::process::Stdio;

use skiff_records::release::Source;
use tokio::process::Command;

pub(super) async fn of(dir: &Path, files: Vec<String>) -> Source {
    let Some(commit) = git(dir, &["rev-parse", "HEAD"]).await else {
        return Source { files, ..Source::default() };
    };
    let changes = git(dir, &["--no-optional-locks", "status", "--porcelain", "."]).await;
    let remote = git(dir, &["remote", "get-url", "origin"]).await;
    Source {
        files,
        commit,
        has_changes: changes.is_none_or(|list| !list.is_empty()),
        repository: remote.and_then(|url| repository(&url)).unwrap_or_default(),
    }
}

async fn git(dir: &Path, args: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.current_dir(dir).args(args).stdin(Stdio::null());
    let output = command.output().await.ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.trim().to_owned())
}

/// A remote's host and path, alike for each protocol and without its credentials. A local path is no identity.
fn repository(url: &str) -> Option<String> {
    let (authority, path) = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/')?,
        None => url.split_once(':').filter(|(host, _)| !host.contains('/'))?,
    };
    let host = authority.rsplit('@').next()?.split(':').next()?;
    let path = path.split('?').next()?.trim_matches('/');
    let name = format!("{host}/{}", path.trim_end_matches(".git"));
    (!host.is_empty()).then(|| name.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repository_has_one_name() {
        for url in [
            "git@example.com:team/shop.git",
            "ssh://git@example.com:2222/team/shop",
            "https://ci:t0k3n@Example.com/Team/shop.git/",
        ] {
            assert_eq!(repository(url).unwrap(), "example.com/team/shop", "{url}");
        }
        for url in ["/srv/git/shop", "../a:b", "file:///srv/git/shop"] {
            assert_eq!(repository(url), None, "{url}");
        }
    }
}
