//! Copies this machine's `docker login` into pull secrets. It reads a password only after the user has agreed.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use serde_json::{Value, json};
use skiff_api::image::{DOCKER_HUB, ImageName, registry};
use skiff_api::{Key, Kind};
use tokio::process::Command;

use super::{docker, images};
use crate::compose::convert::{Destination, OrderedService};
use crate::compose::project::Project;
use crate::compose::{marks, text};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::create::generate::{login, pull_secret};

/// Adds the project's pull secrets to `target`, and returns those to write.
pub(super) async fn prepare(
    project: &Project,
    steps: &[OrderedService],
    existing: &[(Key, Value)],
    target: &mut Destination,
    is_agreed: bool,
) -> Result<Vec<Value>, CliError> {
    let is_pulled = |step: &&OrderedService| {
        target
            .images
            .get(&step.unit.name)
            .is_none_or(|image| image.built.is_none() && image.digest.is_none())
    };
    let names: Vec<_> =
        steps.iter().filter(is_pulled).map(|step| ImageName::parse(images::named(step))).collect();
    let hosts: BTreeSet<_> = names.iter().map(ImageName::registry).collect();
    let mut secrets = Vec::new();
    for host in hosts {
        let name = text::distinct_name(&format!("{}-login-{host}", project.id.name));
        let exists = !marks::find(existing, &[Kind::Secret], &name).is_null();
        // Docker Hub's official images need a login only for its higher limit of pulls.
        let has_owner =
            |name: &ImageName<'_>| name.registry() == host && name.repository().contains('/');
        let may_be_private = host != DOCKER_HUB || names.iter().any(has_owner);
        if let Some(stored) = Stored::find(&configuration(), host)
            && (is_agreed || !exists && may_be_private && agrees(host, &target.namespace)?)
        {
            let secret = pull_secret(&json!({host: stored.read().await?}));
            secrets.push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": secret.get("type"), "data": secret.get("data")}));
        } else if !exists {
            continue;
        }
        target.pull_secrets.insert(host.to_owned(), name);
    }
    Ok(secrets)
}

fn agrees(host: &str, namespace: &str) -> Result<bool, CliError> {
    if !std::io::stdin().is_terminal() {
        print::note(&format!(
            "If the images from {host} are private, --with-registry-auth gives the cluster your login."
        ));
        return Ok(false);
    }
    print::confirm(
        &format!(
            "Store your login for {host} in a Secret in namespace {namespace}, so that nodes can pull private images?"
        ),
        "",
    )
}

/// Docker's `config.json`; null if there is none.
fn configuration() -> Value {
    let named = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let path = named
        .unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".docker"))
        .join("config.json");
    let Ok(bytes) = std::fs::read(&path) else {
        return Value::Null;
    };
    serde_json::from_slice(&bytes).unwrap_or_else(|why| {
        print::warning(&format!("{}: {why}; its logins are not used", path.display()));
        Value::Null
    })
}

/// Where Docker keeps a login.
#[derive(Debug, PartialEq, Eq)]
enum Stored {
    Inline(Value),
    Helper { name: String, server: String },
}

impl Stored {
    fn find(config: &Value, host: &str) -> Option<Self> {
        let is_it = |(server, _): &(&str, &Value)| {
            let bare = server.split_once("://").map_or(*server, |(_, rest)| rest);
            bare.split('/').next().map(registry) == Some(host)
        };
        let helper = |server: &str, name: &str| Self::Helper {
            name: name.to_owned(),
            server: server.to_owned(),
        };
        if let Some((server, name)) = json::entries(config, "/credHelpers").find(is_it) {
            return Some(helper(server, name.as_str()?));
        }
        let (server, entry) = json::entries(config, "/auths").find(is_it)?;
        match json::text(config, "/credsStore") {
            "" => Some(Self::Inline(entry.clone())),
            name => Some(helper(server, name)),
        }
    }

    async fn read(self) -> Result<Value, CliError> {
        let (program, server) = match self {
            Self::Inline(entry) => return Ok(entry),
            Self::Helper { name, server } => (format!("docker-credential-{name}"), server),
        };
        let output =
            Command::new(&program).arg("get").stdin(docker::input(&server)?).output().await;
        let output =
            output.map_err(|source| CliError::process(format!("cannot run {program}"), source))?;
        let found: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        match json::text(&found, "/Username") {
            "" | "<token>" => Err(CliError::Usage(format!(
                "{program} has no user name and password for {server}; run `docker login`"
            ))),
            user => Ok(login(user, json::text(&found, "/Secret"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_login_of_the_registry_is_found() {
        let hub = "https://index.docker.io/v1/";
        let helper = |name: &str, server: &str| {
            Some(Stored::Helper { name: name.into(), server: server.into() })
        };
        let mut config = json!({"auths": {hub: {"auth": "x"}, "a.org:5000": {}}, "credHelpers": {"b.org": "ecr"}});
        assert_eq!(Stored::find(&config, DOCKER_HUB), Some(Stored::Inline(json!({"auth": "x"}))));
        config["credsStore"] = json!("pass");
        assert_eq!(Stored::find(&config, DOCKER_HUB), helper("pass", hub));
        assert_eq!(Stored::find(&config, "b.org"), helper("ecr", "b.org"));
        assert_eq!(Stored::find(&config, "a.org"), None);
    }
}
