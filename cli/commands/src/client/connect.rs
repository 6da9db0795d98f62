//! Finds the cluster to connect to. In order of priority: flags, $KUBECONFIG, ~/.kube/config, `skiff dev`, the installed
//! server.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{env, fs, io};

use serde_json::Value;
use skiff_api::{Key, Kind, Millis};
use skiff_client::proxy::Environment;
use skiff_client::{
    Client, ClientConfig, ClientError, ConfigError, Identity, Kubeconfig, ListOptions, OnWarning,
    Server, Trust, Watcher,
};

use crate::args::Connection;
use crate::output::error::CliError;
use crate::output::{age, print};

/// The cluster and namespace that a command operates on.
pub struct Cluster {
    /// The API client.
    pub client: Client,
    /// The default namespace.
    pub namespace: String,
    /// Whether the namespace was given with `--namespace`.
    pub namespace_named: bool,
}

/// Name of the admin kubeconfig that `skiff dev` and `skiff server` write to their data directory.
pub const ADMIN: &str = "admin.kubeconfig";

/// The link that `skiff install server` makes to its server's admin kubeconfig.
pub const INSTALLED_KUBECONFIG: &str = "/etc/skiff/admin.kubeconfig";

/// The server data directory used throughout the documentation.
const SERVER_DIR: &str = "/var/lib/skiff";

/// Creates a client from the flags and kubeconfig. As with kubectl, the proxy environment variables apply unless the
/// kubeconfig has a `proxy-url`.
pub fn connect(connection: &Connection) -> Result<Cluster, CliError> {
    let mut config = config(connection)?;
    let environment = Environment::read();
    for server in config.servers.iter_mut().filter(|s| s.proxy().is_none()) {
        let proxy = environment.proxy_for(server.tls(), server.host(), server.port());
        let proxy = proxy.map_err(|why| CliError::Usage(why.to_string()))?;
        *server = server.clone().with_proxy(proxy);
    }
    open(connection, config)
}

/// Like [`connect`], but ignores the proxy environment variables. Used for a server in this process.
pub fn connect_locally(connection: &Connection) -> Result<Cluster, CliError> {
    open(connection, config(connection)?)
}

/// Connects to the server that is installed on this machine, as its administrator.
pub fn installed() -> Result<Cluster, CliError> {
    connect_locally(&Connection {
        kubeconfig: Some(INSTALLED_KUBECONFIG.into()),
        ..Connection::default()
    })
}

fn open(connection: &Connection, mut config: ClientConfig) -> Result<Cluster, CliError> {
    if let Some(expired) = config.identity.as_ref().and_then(expired) {
        print::warning(&expired);
    }
    config.on_warning = Some(warnings_shown_once());
    let namespace = config.namespace.clone();
    let namespace_named = connection.namespace.is_some();
    let client = Client::new(config)?;
    Ok(Cluster {
        client: connection
            .command_name
            .as_ref()
            .map_or_else(|| client.clone(), |name| client.for_command(name)),
        namespace,
        namespace_named,
    })
}

fn variable() -> Option<std::ffi::OsString> {
    env::var_os("KUBECONFIG").filter(|list| !list.is_empty())
}

fn files(connection: &Connection) -> Vec<PathBuf> {
    match (&connection.kubeconfig, variable()) {
        (Some(file), _) => vec![file.clone()],
        // Never fall back to the default file, even if no listed file exists: it may point to another cluster.
        (None, Some(list)) => listed_files(&list),
        (None, None) => default_file().into_iter().collect(),
    }
}

/// The name of the context in use, if it has one.
pub(crate) fn context_name(connection: &Connection) -> Option<String> {
    let current = || Some(Kubeconfig::read(&files(connection)).ok()?.current_context().to_owned());
    connection.context.clone().or_else(current).filter(|name| !name.is_empty())
}

/// Builds the client config from the kubeconfig, overridden by the flags.
pub(crate) fn config(connection: &Connection) -> Result<ClientConfig, CliError> {
    let files = files(connection);
    let found = Kubeconfig::read(&files)?.client_config(connection.context.as_deref());
    let bare = || ClientConfig::new(Vec::new(), Trust::System);
    let mut config = match found {
        Ok(config) => config,
        Err(_) if files.is_empty() && connection.server.is_empty() => {
            let unconfigured = || unconfigured(Path::new(SERVER_DIR), needs_root());
            let message = variable().as_deref().map_or_else(unconfigured, none_exists);
            return Err(CliError::Usage(message));
        }
        Err(_) if files.is_empty() => bare(),
        Err(ConfigError::NoContext) if !connection.server.is_empty() => bare(),
        Err(error @ (ConfigError::NoContext | ConfigError::Missing { .. })) => {
            return Err(CliError::Usage(format!(
                "{error} (kubeconfig files read: {})",
                names(&files)
            )));
        }
        Err(error) => return Err(error.into()),
    };
    if !connection.server.is_empty() {
        override_servers(&mut config, &connection.server);
    }
    if let Some(namespace) = connection.namespace.as_ref().or(connection.project_namespace.as_ref())
    {
        config.namespace.clone_from(namespace);
    }
    Ok(config)
}

/// A handler that prints each distinct server warning once, as kubectl does.
fn warnings_shown_once() -> OnWarning {
    let shown = Mutex::new(BTreeSet::new());
    OnWarning::new(move |text| {
        let mut shown = shown.lock().unwrap_or_else(PoisonError::into_inner);
        if shown.insert(text.to_owned()) {
            print::warning(text);
        }
    })
}

/// The error message when there is no kubeconfig. On a server's machine, it suggests that server's admin kubeconfig.
fn unconfigured(server_dir: &Path, needs_root: bool) -> String {
    let admin = server_dir.join(ADMIN);
    let remedy = if needs_root {
        format!(
            "only root can read {INSTALLED_KUBECONFIG}: use sudo, or create a kubeconfig with `sudo skiff user add`"
        )
    } else if admin.is_file() {
        format!("for the server on this machine, export KUBECONFIG={}", admin.display())
    } else if !cfg!(target_os = "linux") {
        "create a kubeconfig with `sudo skiff user add` on a server, and specify it \
                  with --kubeconfig"
            .to_owned()
    } else {
        "install one with `sudo skiff install server`, start a local one with `skiff dev`, or specify a \
                  kubeconfig with --kubeconfig"
            .to_owned()
    };
    format!("no cluster is configured; {remedy}")
}

/// Whether this machine has an installed server whose kubeconfig this user may not read.
fn needs_root() -> bool {
    let opened = fs::File::open(INSTALLED_KUBECONFIG);
    opened.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// A warning if the client certificate has expired. The server rejects such a certificate by closing the connection,
/// which does not tell the user the cause.
fn expired(identity: &Identity) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(identity.chain().first()?).ok()?;
    let until = Millis(certificate.validity().not_after.timestamp().saturating_mul(1000));
    (until < age::now()).then(|| {
        format!(
            "the client certificate of this kubeconfig expired on {} and will be rejected; an administrator makes \
             a new one with `skiff user add`. Each server renews its own {ADMIN}",
            until.rfc3339()
        )
    })
}

/// Replaces the kubeconfig's servers with those from `--server`. As with kubectl, the kubeconfig's proxy and TLS server
/// name still apply.
fn override_servers(config: &mut ClientConfig, servers: &[Server]) {
    let expected = config.servers.first();
    let proxy = expected.and_then(Server::proxy).cloned();
    let expected = expected.filter(|server| server.tls_name() != server.host());
    let name = expected.map(|server| server.tls_name().to_owned());
    let named = servers.iter().map(|s| s.clone().with_proxy(proxy.clone()));
    config.servers = named.map(|s| s.with_tls_name(name.clone())).collect();
}

/// The files in `$KUBECONFIG`, without duplicates. As with kubectl, only missing files are skipped. A pipe is read like
/// a file, and a directory or an unreadable file later causes an error.
fn listed_files(list: &OsStr) -> Vec<PathBuf> {
    let mut seen = BTreeSet::new();
    env::split_paths(list)
        .filter(|path| path.try_exists().unwrap_or(true) && seen.insert(path.clone()))
        .collect()
}

fn none_exists(list: &OsStr) -> String {
    format!(
        "none of the files in KUBECONFIG exists: {}; correct the variable, or unset it to use ~/.kube/config",
        list.display()
    )
}

fn names(files: &[PathBuf]) -> String {
    let names: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
    names.join(", ")
}

/// The kubeconfig to which a credential is added. It need not exist.
pub(crate) fn own_file(connection: &Connection) -> Option<PathBuf> {
    let listed = || env::split_paths(&variable()?).find(|path| !path.as_os_str().is_empty());
    connection.kubeconfig.clone().or_else(listed).or_else(home_file)
}

fn home_file() -> Option<PathBuf> {
    env::home_dir().map(|home| home.join(".kube").join("config"))
}

/// `~/.kube/config` if it exists, otherwise the kubeconfig of `skiff dev` or of the installed server.
fn default_file() -> Option<PathBuf> {
    let dev = data_dirs().into_iter().map(|dir| dir.join(ADMIN));
    let all = home_file().into_iter().chain(dev);
    let installed = (!needs_root()).then(|| PathBuf::from(INSTALLED_KUBECONFIG));
    all.chain(installed).find(|path| path.exists())
}

/// The data directory of `skiff dev`: `named` if given, otherwise ./.skiff if it exists, otherwise ~/.skiff.
pub fn data_dir(named: Option<&Path>) -> PathBuf {
    let local = PathBuf::from(".skiff");
    match (named, env::home_dir()) {
        (Some(dir), _) => dir.to_owned(),
        (None, Some(home)) if !local.is_dir() => home.join(".skiff"),
        (None, _) => local,
    }
}

/// The possible data directories of a running `skiff dev`.
fn data_dirs() -> Vec<PathBuf> {
    let named = env::var_os("SKIFF_DATA_DIR").filter(|dir| !dir.is_empty());
    let home = env::home_dir().map(|home| home.join(".skiff"));
    let dirs = [named.map(PathBuf::from), Some(".skiff".into()), home];
    dirs.into_iter().flatten().collect()
}

impl Cluster {
    /// The namespace to list, or `None` for all namespaces.
    pub fn scope(&self, all_namespaces: bool) -> Option<&str> {
        (!all_namespaces).then_some(self.namespace.as_str())
    }

    /// The key of the object `name` in the default namespace.
    pub(crate) fn key(&self, kind: Kind, name: &str) -> Key {
        Key::new(kind, &self.namespace, name)
    }

    /// Fetches the object `name` from the default namespace.
    pub async fn get(&self, kind: Kind, name: &str) -> Result<Value, ClientError> {
        self.client.get(&self.key(kind, name)).await
    }

    /// Lists the objects in the namespace `scope`, or in all namespaces if `scope` is `None`.
    pub async fn list(
        &self,
        kind: Kind,
        scope: Option<&str>,
        options: &ListOptions,
    ) -> Result<Vec<Value>, ClientError> {
        self.list_as(kind, scope, options).await
    }

    /// Like [`Cluster::list`], for objects of a known type.
    pub(crate) async fn list_as<T: skiff_api::WireType>(
        &self,
        kind: Kind,
        scope: Option<&str>,
        options: &ListOptions,
    ) -> Result<Vec<T>, ClientError> {
        Ok(self.client.list(kind, scope, options).await?.items)
    }

    /// Watches the objects that [`Cluster::list`] returns for the same arguments.
    pub(crate) fn watch(&self, kind: Kind, scope: Option<&str>, options: ListOptions) -> Watcher {
        Watcher::new(self.client.clone(), kind, scope.map(str::to_owned), options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_servers_machine_its_kubeconfig_is_named() {
        let dir = tempfile::tempdir().unwrap();
        assert!(unconfigured(dir.path(), false).contains("skiff install server"));
        let admin = dir.path().join(ADMIN);
        std::fs::write(&admin, "").unwrap();
        assert!(unconfigured(dir.path(), true).contains("use sudo"));
        let said = unconfigured(dir.path(), false);
        assert!(said.ends_with(&format!("KUBECONFIG={}", admin.display())), "{said}");
    }

    #[test]
    fn an_expired_certificate_is_named() {
        for (year, is_named) in [(2001, true), (4000, false)] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 2, 3);
            let key = rcgen::KeyPair::generate().unwrap();
            let pem = params.self_signed(&key).unwrap().pem();
            let key = key.serialize_pem();
            let identity = Identity::from_pem(pem.as_bytes(), key.as_bytes()).unwrap();
            let said = expired(&identity);
            assert_eq!(said.is_some(), is_named, "{said:?}");
            assert!(said.is_none_or(|said| said.contains("expired on 2001-02-03")));
        }
    }

    #[test]
    fn servers_of_the_command_line_replace_those_of_the_file() {
        let given: Vec<Server> = ["https://a:1", "https://b:2"].map(|s| s.parse().unwrap()).into();
        let cases = [(None, ["a", "b"]), (Some("skiff"), ["skiff", "skiff"])];
        for (expected, names) in cases {
            let file = Server::at("old", 6443).with_tls_name(expected.map(str::to_owned));
            let mut config = ClientConfig::new(vec![file], Trust::System);
            override_servers(&mut config, &given);
            let hosts: Vec<_> = config.servers.iter().map(Server::host).collect();
            assert_eq!(hosts, ["a", "b"]);
            let found: Vec<_> = config.servers.iter().map(Server::tls_name).collect();
            assert_eq!(found, names, "{expected:?}");
        }
    }
}
