//! `skiff token`: manages join tokens for agents and servers. Tokens are stored as Secrets. Creating one needs a
//! special endpoint, because a token depends on the CA. Listing and revoking use the ordinary Secret API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, protocol};
use skiff_client::{DeleteOptions, ListOptions};

use crate::admin::cluster::post;
use crate::args::{Connection, CreateTokenArgs, RevokeTokenArgs, TokenCommand};
use crate::client::connect::{self, Cluster};
use crate::json;
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

/// The namespace of token Secrets.
pub const NAMESPACE: &str = "kube-system";
/// The name prefix of token Secrets.
pub const PREFIX: &str = "bootstrap-token-";
/// The `type` of token Secrets.
const TYPE: &str = "bootstrap.kubernetes.io/token";

/// Runs a `skiff token` subcommand.
pub(crate) async fn run(connection: &Connection, command: TokenCommand) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    match command {
        TokenCommand::Create(args) => create(&cluster, &args).await,
        TokenCommand::List => list(&cluster).await,
        TokenCommand::Revoke(args) => revoke(&cluster, &args).await,
    }
}

/// Creates a token. Only the token goes to standard output, so that it can be redirected to a file.
async fn create(cluster: &Cluster, args: &CreateTokenArgs) -> Result<(), CliError> {
    let usage = if args.for_server { "server" } else { "agent" };
    // Round up, because zero means that the token never expires.
    let seconds = args.ttl.as_secs() + u64::from(args.ttl.subsec_nanos() > 0);
    let wanted = json!({"usage": usage, "ttlSeconds": seconds,
        "description": args.description});
    let made = post(cluster, protocol::CLUSTER_TOKEN, &wanted).await?;
    let expires = match json::text(&made, "/expires") {
        "" => "The token never expires; revoke it with `skiff token revoke`.".to_owned(),
        expires => format!("The token is valid until {expires}."),
    };
    print::line(json::text(&made, "/token"))?;
    print::note(&format!(
        "{expires} Save it to a file on the new machine, and start skiff {usage} there with --token-file FILE."
    ));
    Ok(())
}

async fn list(cluster: &Cluster) -> Result<(), CliError> {
    let options = ListOptions::field(format!("type={TYPE}"));
    let secrets = cluster.list(Kind::Secret, Some(NAMESPACE), &options).await?;
    print::table(&table(&secrets, age::now()), "No join tokens found")
}

fn table(secrets: &[Value], now: Millis) -> Table {
    let mut table = Table::new(&["ID", "FOR", "TTL", "EXPIRES", "DESCRIPTION"]);
    for secret in secrets {
        let data = |name: &str| data(secret, name);
        let usages = [("join-node", "agents"), ("join-server", "servers")];
        let usages: Vec<&str> = usages
            .iter()
            .filter(|(usage, _)| data(&format!("usage-skiff-{usage}")) == "true")
            .map(|(_, whom)| *whom)
            .collect();
        let expires = data("expiration");
        let left = match Millis::parse(&expires) {
            None => "<forever>".to_owned(),
            Some(end) if end <= now => "<expired>".to_owned(),
            Some(end) => age::human(end.since(now)),
        };
        let shown = |text: String| non_empty_or(&text, "<none>").to_owned();
        table.row(vec![
            data("token-id"),
            shown(usages.join(",")),
            left,
            shown(expires),
            shown(data("description")),
        ]);
    }
    table
}

/// A decoded data field of a Secret; empty if it is missing.
fn data(secret: &Value, name: &str) -> String {
    let bytes = STANDARD.decode(json::text(secret, &format!("/data/{name}")));
    String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
}

async fn revoke(cluster: &Cluster, args: &RevokeTokenArgs) -> Result<(), CliError> {
    for id in &args.ids {
        // If given a full token, use only its ID, so that the secret part is never sent or printed.
        let id = id.split('.').next().unwrap_or_default();
        let id = id.strip_prefix(PREFIX).unwrap_or(id);
        let key = Key::new(Kind::Secret, NAMESPACE, &format!("{PREFIX}{id}"));
        let options = DeleteOptions::default();
        cluster.client.delete(&key, &options).await?;
        print::line(&format!("token {id} revoked"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_listed_with_their_remaining_lifetime() {
        let secret = |fields: &[(&str, &str)]| {
            let data = fields.iter().map(|(name, text)| {
                let text = Value::from(STANDARD.encode(text));
                ((*name).to_owned(), text)
            });
            json!({"type": TYPE, "data": data.collect::<serde_json::Map<_, _>>()})
        };
        let node = ("usage-skiff-join-node", "true");
        let secrets = [
            secret(&[("token-id", "a"), node, ("expiration", "1970-01-01T05:00:00Z")]),
            secret(&[
                ("token-id", "b"),
                ("usage-skiff-join-server", "true"),
                ("expiration", "1970-01-01T00:00:00Z"),
                ("description", "for b"),
            ]),
            secret(&[("token-id", "c"), node]),
        ];
        let found = table(&secrets, Millis(0)).text(true);
        let words: Vec<Vec<&str>> = found
            .lines()
            .map(|line| line.split("   ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
            .collect();
        assert_eq!(
            words,
            [
                vec!["ID", "FOR", "TTL", "EXPIRES", "DESCRIPTION"],
                vec!["a", "agents", "5h", "1970-01-01T05:00:00Z", "<none>"],
                vec!["b", "servers", "<expired>", "1970-01-01T00:00:00Z", "for b"],
                vec!["c", "agents", "<forever>", "<none>", "<none>"],
            ]
        );
    }
}
