//! Reads kubeconfig files and merges them as kubectl does: the first file that defines a name wins.
//!
//! kubectl supports one server per cluster. Additional servers are listed in a cluster extension, which kubectl
//! preserves and ignores: `{name: skiff.io/servers, extension: {servers: [https://…]}}`.

mod document;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::Error as _;
use skiff_api::manifest::to_text;

use super::plugin::Plugin;
use super::{ClientConfig, Server, Token};
use crate::error::ConfigError;
use crate::proxy::Proxy;
use crate::tls::{Identity, Trust};

/// Name of the cluster extension that lists additional servers.
pub const SERVERS_EXTENSION: &str = "skiff.io/servers";

/// One or more kubeconfig files, merged.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Kubeconfig {
    current_context: String,
    clusters: Vec<Named<ClusterEntry>>,
    users: Vec<Named<UserEntry>>,
    contexts: Vec<Named<ContextEntry>>,
}

/// An entry of `clusters`, `users` or `contexts`. The key next to `name` depends on the list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, bound = "T: Default + Deserialize<'de>")]
struct Named<T> {
    name: String,
    #[serde(alias = "cluster", alias = "user", alias = "context")]
    entry: T,
    /// The file that defines this entry.
    #[serde(skip)]
    file: PathBuf,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct ClusterEntry {
    server: String,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
    insecure_skip_tls_verify: bool,
    tls_server_name: Option<String>,
    proxy_url: Option<String>,
    extensions: Vec<Extension>,
}

/// A kubeconfig extension: tool-specific data that other tools ignore.
#[derive(Clone, Debug, Deserialize)]
struct Extension {
    name: String,
    #[serde(default)]
    extension: serde_yaml::Value,
}

#[derive(Deserialize)]
struct AdditionalServers {
    servers: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct UserEntry {
    client_certificate: Option<PathBuf>,
    client_certificate_data: Option<String>,
    client_key: Option<PathBuf>,
    client_key_data: Option<String>,
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<PathBuf>,
    username: Option<String>,
    r#as: Option<String>,
    exec: Option<Plugin>,
    auth_provider: Option<serde_yaml::Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ContextEntry {
    cluster: String,
    user: String,
    namespace: Option<String>,
}

impl Kubeconfig {
    /// The name of the current context; empty if there is none.
    #[must_use]
    pub fn current_context(&self) -> &str {
        &self.current_context
    }

    /// Reads and merges files. For each name and for `current-context`, the first definition wins.
    ///
    /// # Errors
    /// [`ConfigError::Read`] or [`ConfigError::Parse`], naming the file.
    pub fn read<P: AsRef<Path>>(paths: &[P]) -> Result<Self, ConfigError> {
        let mut merged = Self::default();
        for path in paths {
            let path = path.as_ref();
            merged.merge(Self::parse(&read_text(path)?, path)?);
        }
        Ok(merged)
    }

    /// Parses one file's text. `path` is used in error messages and to resolve relative paths.
    ///
    /// # Errors
    /// [`ConfigError::Parse`], naming the file.
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let parsed = document::parse(text).and_then(|mut parsed: Self| {
            record_source_file("clusters", &mut parsed.clusters, path)?;
            record_source_file("users", &mut parsed.users, path)?;
            record_source_file("contexts", &mut parsed.contexts, path)?;
            Ok(parsed)
        });
        parsed.map_err(|source| ConfigError::Parse { path: path.to_owned(), source })
    }

    fn merge(&mut self, later: Self) {
        if self.current_context.is_empty() {
            self.current_context = later.current_context;
        }
        add_new(&mut self.clusters, later.clusters);
        add_new(&mut self.users, later.users);
        add_new(&mut self.contexts, later.contexts);
    }

    /// Builds the client configuration for the named context, or for the current one.
    ///
    /// # Errors
    /// [`ConfigError`] if a setting is missing, unreadable or not supported.
    pub fn client_config(&self, context: Option<&str>) -> Result<ClientConfig, ConfigError> {
        let name = context.unwrap_or(&self.current_context);
        if name.is_empty() {
            return Err(ConfigError::NoContext);
        }
        let context = &find("context", &self.contexts, name)?.entry;
        let cluster = find("cluster", &self.clusters, &context.cluster)?;
        let mut config = ClientConfig::new(cluster.servers()?, cluster.trust()?);
        if let Some(namespace) = &context.namespace {
            config.namespace.clone_from(namespace);
        }
        if !context.user.is_empty() {
            let user = find("user", &self.users, &context.user)?;
            config.identity = user.identity()?;
            config.token = user.token()?;
        }
        Ok(config)
    }
}

impl Named<ClusterEntry> {
    /// The cluster's `server`, followed by the additional servers from the extension.
    fn servers(&self) -> Result<Vec<Server>, ConfigError> {
        let mut addresses = vec![self.entry.server.clone()];
        let ours = |extension: &&Extension| extension.name == SERVERS_EXTENSION;
        for extension in self.entry.extensions.iter().filter(ours) {
            let further: AdditionalServers = serde_yaml::from_value(extension.extension.clone())
                .map_err(|source| ConfigError::Extension { cluster: self.name.clone(), source })?;
            addresses.extend(further.servers);
        }
        let proxy = self.proxy()?;
        let mut servers: Vec<Server> = Vec::new();
        for address in addresses {
            let server: Server = address.parse()?;
            let server = server.with_tls_name(self.entry.tls_server_name.clone());
            let server = server.with_proxy(proxy.clone());
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        Ok(servers)
    }

    fn proxy(&self) -> Result<Option<Proxy>, ConfigError> {
        let proxy = self.entry.proxy_url.as_deref().map(str::parse::<Proxy>);
        proxy.transpose().map_err(|why| {
            let why = why.in_setting(format!("proxy-url of cluster {:?}", self.name));
            ConfigError::Read {
                path: self.file.clone(),
                source: io::Error::new(io::ErrorKind::InvalidData, why),
            }
        })
    }

    fn trust(&self) -> Result<Trust, ConfigError> {
        if self.entry.insecure_skip_tls_verify {
            return Ok(Trust::Anything);
        }
        let inline = self.entry.certificate_authority_data.as_deref();
        let file = self.entry.certificate_authority.as_deref();
        match self.pem("certificate-authority-data", inline, file)? {
            Some(pem) => Ok(Trust::from_pem(&pem)?),
            None => Ok(Trust::System),
        }
    }
}

impl Named<UserEntry> {
    fn identity(&self) -> Result<Option<Identity>, ConfigError> {
        let user = &self.entry;
        let wants_cluster = user.exec.iter().any(|exec| exec.provide_cluster_info);
        let ways = [
            (wants_cluster, "a plugin with provideClusterInfo"),
            (user.r#as.is_some(), "impersonation"),
            (user.auth_provider.is_some(), "an auth-provider"),
            (user.username.is_some(), "a user name and password"),
        ];
        if let Some((_, what)) = ways.into_iter().find(|(used, _)| *used) {
            return Err(ConfigError::Unsupported { name: self.name.clone(), what });
        }
        let chain = self.pem(
            "client-certificate-data",
            user.client_certificate_data.as_deref(),
            user.client_certificate.as_deref(),
        )?;
        let key = self.pem(
            "client-key-data",
            user.client_key_data.as_deref(),
            user.client_key.as_deref(),
        )?;
        match (chain, key) {
            (Some(chain), Some(key)) => Ok(Some(Identity::from_pem(&chain, &key)?)),
            (None, None) => Ok(None),
            (Some(_), None) | (None, Some(_)) => Err(ConfigError::HalfIdentity(self.name.clone())),
        }
    }

    fn token(&self) -> Result<Option<Token>, ConfigError> {
        if let Some(token) = &self.entry.token {
            return Ok(Some(Token::new(token)));
        }
        let Some(file) = &self.entry.token_file else {
            let plugin = self.entry.exec.as_ref();
            let token = plugin.map(|plugin| plugin.token(self.base_dir()));
            return token.transpose().map_err(ConfigError::Plugin);
        };
        Ok(Some(Token::new(&read_text(&self.base_dir().join(file))?)))
    }
}

impl<T> Named<T> {
    /// The directory against which the entry's relative paths are resolved.
    fn base_dir(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// Loads PEM text from the inline base64 field or, if that is unset, from the referenced file.
    fn pem(
        &self,
        field: &'static str,
        inline: Option<&str>,
        file: Option<&Path>,
    ) -> Result<Option<Vec<u8>>, ConfigError> {
        if let Some(data) = inline {
            let decoded = STANDARD
                .decode(data.split_whitespace().collect::<String>())
                .map_err(|source| ConfigError::Base64 { field, name: self.name.clone(), source })?;
            return Ok(Some(decoded));
        }
        let Some(file) = file else {
            return Ok(None);
        };
        let path = self.base_dir().join(file);
        let pem = std::fs::read(&path).map_err(|source| ConfigError::Read { path, source })?;
        Ok(Some(pem))
    }
}

fn read_text(path: &Path) -> Result<String, ConfigError> {
    let not_text = || io::Error::new(io::ErrorKind::InvalidData, "it is neither UTF-8 nor UTF-16");
    let text = std::fs::read(path).and_then(|bytes| to_text(bytes).ok_or_else(not_text));
    text.map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

/// Records the source file of each entry. Like kubectl, rejects duplicate names in a list because they are ambiguous.
fn record_source_file<T>(
    list: &str,
    entries: &mut [Named<T>],
    file: &Path,
) -> Result<(), serde_yaml::Error> {
    let mut names = BTreeSet::new();
    for entry in entries {
        entry.file = file.to_owned();
        if !names.insert(&entry.name) {
            let why = format!("{list}: duplicate name {:?}; remove one entry", entry.name);
            return Err(serde_yaml::Error::custom(why));
        }
    }
    Ok(())
}

fn add_new<T>(entries: &mut Vec<Named<T>>, later: Vec<Named<T>>) {
    for entry in later {
        if !entries.iter().any(|earlier| earlier.name == entry.name) {
            entries.push(entry);
        }
    }
}

fn find<'a, T>(
    what: &'static str,
    entries: &'a [Named<T>],
    name: &str,
) -> Result<&'a Named<T>, ConfigError> {
    entries.iter().find(|entry| entry.name == name).ok_or_else(|| ConfigError::Missing {
        what,
        name: name.to_owned(),
        found: entries.iter().map(|entry| entry.name.clone()).collect(),
    })
}

#[cfg(test)]
mod tests;
