//! `skiff user import`: adds one cluster's credential to the user's kubeconfig. It changes no entry of another cluster.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use skiff_api::manifest;
use skiff_client::Kubeconfig;
use skiff_util::disk::{self, Durability};

use crate::args::Connection;
use crate::client::connect;
use crate::output::error::CliError;
use crate::output::print;

const BYTES_MAX: u64 = 16 << 20;

/// A kubeconfig, with the fields that it does not know.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Document {
    #[serde(flatten)]
    other: Map<String, Value>,
    current_context: Option<String>,
    clusters: Option<Vec<Entry>>,
    contexts: Option<Vec<Entry>>,
    users: Option<Vec<Entry>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Entry {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Map<String, Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<Map<String, Value>>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(
        "the input is not the kubeconfig of one user, as `skiff user add` prints it; nothing was changed"
    )]
    NotOne,
    #[error("the context {0} is that of another cluster or user; choose another --name")]
    Taken(String),
    #[error("{0} is not a text of at most 16 MiB")]
    NoText(String),
}

impl From<Refusal> for CliError {
    fn from(refusal: Refusal) -> Self {
        Self::Usage(refusal.to_string())
    }
}

impl Entry {
    /// A field of its cluster or its context.
    fn text(&self, field: &str) -> Option<&str> {
        self.cluster.as_ref().or(self.context.as_ref())?.get(field)?.as_str()
    }
}

fn find<'a>(entries: Option<&'a Vec<Entry>>, name: &str) -> Option<&'a Entry> {
    entries?.iter().find(|entry| entry.name == name)
}

fn put(entries: &mut Option<Vec<Entry>>, entry: Entry) {
    let entries = entries.get_or_insert_default();
    entries.retain(|other| other.name != entry.name);
    entries.push(entry);
}

/// `base`, or else the first of `base-2`, `base-3` and so on that is free.
fn free_name(base: &str, is_free: impl Fn(&str) -> bool) -> String {
    let numbered = (2..u32::MAX).map(|number| format!("{base}-{number}"));
    [base.to_owned()].into_iter().chain(numbered).find(|name| is_free(name)).unwrap_or_default()
}

impl Document {
    /// Adds the only context of `new`, makes it the current one, and returns its name. A cluster is known by its CA, so a
    /// renewed credential replaces the former one of that user.
    fn add(&mut self, new: Self, wanted: Option<&str>) -> Result<String, Refusal> {
        const CA: &str = "certificate-authority-data";
        let only = |entries: Option<Vec<Entry>>| <[Entry; 1]>::try_from(entries?).ok();
        let (Some([mut cluster]), Some([mut context]), Some([mut user])) =
            (only(new.clusters), only(new.contexts), only(new.users))
        else {
            return Err(Refusal::NotOne);
        };
        let ca = cluster.text(CA).ok_or(Refusal::NotOne)?;
        let known =
            self.clusters.iter().flatten().find(|other| other.text(CA) == Some(ca)).cloned();
        let is_free = |name: &str| find(self.clusters.as_ref(), name).is_none();
        let name = known.as_ref().map_or_else(
            || free_name(wanted.unwrap_or(&cluster.name), is_free),
            |known| known.name.clone(),
        );
        // A proxy that the user has set stays.
        let mut fields = known.and_then(|known| known.cluster).unwrap_or_default();
        fields.extend(cluster.cluster.take().unwrap_or_default());
        (cluster.name, cluster.cluster) = (name, Some(fields));

        let contexts = || self.contexts.iter().flatten();
        let is_here = |context: &Entry| context.text("cluster") == Some(&cluster.name);
        let is_own_user = |name: &str| {
            let mut uses =
                contexts().filter(|context| context.text("user") == Some(name)).peekable();
            find(self.users.as_ref(), name).is_none() || uses.peek().is_some() && uses.all(is_here)
        };
        user.name = free_name(&format!("{}@{}", user.name, cluster.name), is_own_user);
        let is_same =
            |context: &Entry| is_here(context) && context.text("user") == Some(&user.name);
        let is_usable = |name: &str| find(self.contexts.as_ref(), name).is_none_or(is_same);
        context.name = match (wanted, contexts().find(|context| is_same(context))) {
            (Some(name), _) if !is_usable(name) => return Err(Refusal::Taken(name.to_owned())),
            (Some(name), _) => name.to_owned(),
            (None, Some(former)) => former.name.clone(),
            (None, None) if is_usable(&cluster.name) => cluster.name.clone(),
            (None, None) => free_name(&user.name, is_usable),
        };
        let former = find(self.contexts.as_ref(), &context.name);
        let mut fields = former.and_then(|former| former.context.clone()).unwrap_or_default();
        fields.extend(context.context.take().unwrap_or_default());
        fields.extend([("cluster".into(), json!(cluster.name)), ("user".into(), json!(user.name))]);
        context.context = Some(fields);

        let name = context.name.clone();
        self.other
            .extend(new.other.into_iter().filter(|(key, _)| key == "apiVersion" || key == "kind"));
        self.current_context = Some(name.clone());
        put(&mut self.clusters, cluster);
        put(&mut self.contexts, context);
        put(&mut self.users, user);
        Ok(name)
    }
}

/// The document, and what a client makes of it. The second reading gives the errors, which quote no key.
fn read(source: impl Read, path: &Path) -> Result<(Document, Kubeconfig), CliError> {
    let name = path.display().to_string();
    let mut bytes = Vec::new();
    let mut limited = source.take(BYTES_MAX);
    limited.read_to_end(&mut bytes).map_err(CliError::file("read", path))?;
    if limited.limit() == 0 {
        return Err(Refusal::NoText(name).into());
    }
    let text = manifest::to_text(bytes).ok_or_else(|| Refusal::NoText(name.clone()))?;
    let checked = Kubeconfig::parse(&text, path)?;
    let document = Option::deserialize(manifest::parse_value(&name, &text)?);
    let document =
        document.map_err(|_| CliError::Usage(format!("{name} has an entry without a name")))?;
    Ok((document.unwrap_or_default(), checked))
}

pub(super) fn run(
    connection: &Connection,
    file: &Path,
    name: Option<&str>,
) -> Result<(), CliError> {
    let (new, checked) = if file == Path::new("-") {
        read(io::stdin(), Path::new("the standard input"))?
    } else {
        read(File::open(file).map_err(CliError::file("read", file))?, file)?
    };
    let path = connect::own_file(connection)
        .ok_or_else(|| CliError::usage("name your kubeconfig with --kubeconfig"))?;
    // It may be a link into a directory of dotfiles.
    let path = path.canonicalize().unwrap_or(path);
    let mut own = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Document::default(),
        opened => read(opened.map_err(CliError::file("read", &path))?, &path)?.0,
    };
    let former = own.current_context.clone().unwrap_or_default();
    let name = own.add(new, name)?;
    let servers: Vec<_> =
        checked.client_config(None)?.servers.iter().map(ToString::to_string).collect();
    let text = manifest::to_yaml(&json!(own));
    let draft = path.with_extension(format!("skiff-{}", std::process::id()));
    let written = path.parent().map_or(Ok(()), fs::create_dir_all);
    written
        .and_then(|()| disk::replace(&path, &draft, 0o600, Durability::Synced, text.as_bytes()))
        .map_err(CliError::file("write", &path))?;
    print::line(&format!(
        "Added the context {name} to {}, with the servers {}",
        path.display(),
        servers.join(", ")
    ))?;
    if !former.is_empty() && former != name {
        print::note(&format!(
            "It is the current context now. `--context {}` selects the former one.",
            print::quote(&former)
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued(ca: &str, user: &str, key: &str) -> Document {
        let value = json!({"apiVersion": "v1", "kind": "Config", "current-context": "skiff",
            "clusters": [{"name": "skiff", "cluster": {"server": key, "certificate-authority-data": ca}}],
            "contexts": [{"name": "skiff", "context": {"cluster": "skiff", "user": user}}],
            "users": [{"name": user, "user": {"client-key-data": key}}]});
        Document::deserialize(value).unwrap()
    }

    #[test]
    fn other_clusters_and_users_stay_and_a_renewal_replaces() {
        let mut own = issued("work", "ann", "first");
        own.other.insert("preferences".into(), json!({"colors": true}));
        let before = json!(own);
        assert_eq!(own.add(issued("home", "ann", "old"), None).unwrap(), "skiff-2");
        assert_eq!(own.add(issued("home", "bob", "b"), None).unwrap(), "bob@skiff-2");
        assert_eq!(own.add(issued("home", "ann", "new"), None).unwrap(), "skiff-2");
        assert!(own.add(issued("third", "ann", "c"), Some("skiff")).is_err());
        assert!(own.add(Document::default(), None).is_err());
        let after = json!(own);
        for (list, length) in [("clusters", 2), ("contexts", 3), ("users", 3)] {
            assert_eq!(after[list][0], before[list][0]);
            assert_eq!(after[list].as_array().unwrap().len(), length, "{list}");
        }
        assert_eq!(
            after["users"][2],
            json!({"name": "ann@skiff-2", "user": {"client-key-data": "new"}})
        );
        assert_eq!(after["preferences"], before["preferences"]);
        assert_eq!(after["current-context"], "skiff-2");
    }
}
