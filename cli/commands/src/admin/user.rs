//! `skiff user`: manages users with client certificates. A server signs each certificate and records it as a ConfigMap
//! in `kube-system`, so listing and revoking use the ordinary ConfigMap API.

mod curl;
mod grants;
mod import;

use serde_json::{Value, json};
use skiff_api::identity::USER_RECORD;
use skiff_api::{Key, Kind, protocol};
use skiff_client::{DeleteOptions, ListOptions};
use skiff_engine::policy::built_in_roles::READERS;
use skiff_objects::{ConfigMap, RoleBinding};

use crate::admin::cluster::post;
use crate::args::{AddUserArgs, Connection, UserCommand};
use crate::client::connect::{self, Cluster};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::Table;

const NAMESPACE: &str = "kube-system";

/// Runs a `skiff user` subcommand.
pub(crate) async fn run(connection: &Connection, command: UserCommand) -> Result<(), CliError> {
    let cluster = || connect::connect(connection);
    match command {
        UserCommand::Add(args) => {
            let replace_loopback = connection.server.is_empty();
            let mut connection = connection.clone();
            if args.deploy {
                let namespace = connection.namespace.or(connection.project_namespace.take());
                let missing = "--deploy needs the project's namespace: pass -n, or set it in the file's x-skiff";
                connection.namespace = Some(namespace.ok_or_else(|| CliError::usage(missing))?);
            }
            add(&connect::connect(&connection)?, &args, replace_loopback).await
        }
        UserCommand::Import { file, name } => import::run(connection, &file, name.as_deref()),
        UserCommand::List => list(&cluster()?).await,
        UserCommand::Revoke { names } => revoke(&cluster()?, &names).await,
    }
}

/// Creates a user certificate. Only the kubeconfig or the curl command goes to standard output, so that it can be
/// redirected to a file.
async fn add(
    cluster: &Cluster,
    args: &AddUserArgs,
    replace_loopback: bool,
) -> Result<(), CliError> {
    let name = &args.name;
    let mut groups = args.groups.clone();
    if args.read_only {
        check_read_only(cluster, name).await?;
        groups.push(READERS.to_owned());
    }
    if let Some(path) = &args.curl {
        curl::check_writable(path)?;
    }
    let servers = cluster.client.servers();
    let server = servers.first().map(ToString::to_string);
    let wanted = json!({"name": name, "groups": groups, "ttlSeconds": args.ttl.as_secs(), "server": server,
        "replaceLoopback": replace_loopback});
    let made = post(cluster, protocol::USERS, &wanted).await?;
    // Only now is the name known to be that of a person.
    if args.admin {
        grants::bind(cluster, name, "cluster-admin", "").await?;
    } else if args.deploy {
        grants::allow_deploying(cluster, name).await?;
    }
    let kubeconfig = json::text(&made, "/kubeconfig");
    match &args.curl {
        Some(path) => print::line(&curl::save(kubeconfig, path, &servers)?)?,
        None => print::text(&with_namespace(kubeconfig, cluster))?,
    }
    let quoted = print::quote(name);
    let advice = if args.read_only || args.admin {
        format!("To end its access: skiff user revoke {quoted}")
    } else if args.deploy {
        format!(
            "It may deploy in the namespace {}, and its containers run on the machines of all projects. To end that: skiff user revoke {quoted}",
            cluster.namespace
        )
    } else {
        "It has no rights of its own; --deploy, --admin or --read-only give some.".to_owned()
    };
    let expires = json::text(&made, "/expires");
    print::note(&format!("The certificate is valid until {expires}. {advice}"));
    Ok(())
}

/// Adds the default namespace to a kubeconfig.
fn with_namespace(kubeconfig: &str, cluster: &Cluster) -> String {
    if !cluster.namespace_named {
        return kubeconfig.to_owned();
    }
    // `json!` quotes the name, and a JSON string is valid YAML.
    let namespace = json!(cluster.namespace);
    let context = format!("\n  context:\n    namespace: {namespace}\n");
    kubeconfig.replacen("\n  context:\n", &context, 1)
}

/// Fails unless a new certificate for `name` would get the readers' role and no other. Bindings name a user and not a
/// certificate, and they outlast a revocation.
async fn check_read_only(cluster: &Cluster, name: &str) -> Result<(), CliError> {
    for kind in [Kind::ClusterRoleBinding, Kind::RoleBinding] {
        let options = ListOptions::default();
        for binding in cluster.list_as::<RoleBinding>(kind, None, &options).await? {
            if binding
                .subjects()
                .iter()
                .any(|subject| subject.kind() == "User" && subject.name() == name)
            {
                let key = json::key(kind, &binding);
                return Err(CliError::Usage(format!(
                    "user {name:?} has further permissions through {key}; choose another name, or remove the user from that binding"
                )));
            }
        }
    }
    Ok(())
}

async fn records(cluster: &Cluster) -> Result<Vec<ConfigMap>, CliError> {
    let options = ListOptions::labels(USER_RECORD);
    let mut records =
        cluster.list_as::<ConfigMap>(Kind::ConfigMap, Some(NAMESPACE), &options).await?;
    records.retain(|record| json::name(record).starts_with("skiff-user-"));
    records.sort_by(|a, b| user(a).cmp(user(b)));
    Ok(records)
}

fn user(record: &ConfigMap) -> &str {
    record.data().text("user")
}

/// The certificate ID, which is the last part of the record's name.
fn id(record: &Value) -> &str {
    json::name(record).rsplit('-').next().unwrap_or_default()
}

async fn list(cluster: &Cluster) -> Result<(), CliError> {
    let mut table = Table::new(&["NAME", "GROUPS", "ISSUED", "EXPIRES", "ID"]);
    for record in &records(cluster).await? {
        let groups = record.data().text("groups").replace('\n', ",");
        let groups = if groups.is_empty() { "<none>" } else { &groups };
        let [issued, expires] =
            ["/metadata/creationTimestamp", "/data/expires"].map(|at| json::text(record, at));
        let cells = [user(record), groups, issued, expires, id(record)];
        table.row(cells.map(str::to_owned).into());
    }
    print::table(&table, "No users found")
}

/// Revokes certificates by user name or ID. An unknown name is reported after the others are revoked.
async fn revoke(cluster: &Cluster, names: &[String]) -> Result<(), CliError> {
    let records = records(cluster).await?;
    let is_of = |record: &ConfigMap, name: &str| user(record) == name || id(record) == name;
    let is_named = |record: &&ConfigMap| names.iter().any(|name| is_of(record, name));
    let options = DeleteOptions::default();
    for record in records.iter().filter(is_named) {
        let key = Key::new(Kind::ConfigMap, NAMESPACE, json::name(record));
        cluster.client.delete(&key, &options).await?;
        let (id, user) = (id(record), user(record));
        print::line(&format!("certificate {id} of user {user} revoked"))?;
    }
    let kept: Vec<_> = records.iter().filter(|record| !is_named(record)).map(user).collect();
    let mut gone: Vec<_> = records.iter().map(user).filter(|name| !kept.contains(name)).collect();
    gone.dedup();
    for name in gone {
        if let Err(error) = grants::withdraw(cluster, name).await {
            print::warning(&format!(
                "a new certificate of {name} would have its rights: {}",
                error.line()
            ));
        }
    }
    let is_unknown = |name: &&String| !records.iter().any(|record| is_of(record, name));
    match names.iter().find(is_unknown) {
        Some(name) => {
            Err(CliError::Failed(format!("user {name:?} not found; see `skiff user list`")))
        }
        None => Ok(()),
    }
}
