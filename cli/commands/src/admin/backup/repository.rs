//! Finds a repository and its secrets from the flags. Never prints a password.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use skiff_api::{Key, Kind};
use skiff_backup::wire::{Access, Operation};
use skiff_client::{Client, DeleteOptions, WriteOptions};
use skiff_engine::policy::backup as policy;
use skiff_objects::Secret;
use skiff_operations::data::{Repository, Session};

use crate::args::{KeyArgs, SourceArgs};
use crate::output::error::CliError;

/// The variables that `--s3-from-env` stores. The first two are required.
const S3_VARIABLES: [&str; 6] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_ENDPOINT_URL",
    "AWS_REGION",
    "AWS_S3_ADDRESSING_STYLE",
];

pub(super) async fn of(session: &Session, source: &SourceArgs) -> Result<Repository, CliError> {
    let password = given_password(&source.keys)?;
    let Some(from) = &source.from else {
        return Ok(Repository::of(session, source.schedule.as_deref(), password).await?);
    };
    let access = Access {
        repository: from.trim_end_matches('/').to_owned(),
        password: password.unwrap_or_default(),
    };
    Ok(Repository { session: session.clone(), access, schedule: None })
}

/// Calls an operation, but first stores the S3 keys if that was asked for. They are removed if the call fails, so
/// that the command can be repeated with others.
pub(super) async fn first_call<T: DeserializeOwned>(
    repository: &Repository,
    keys: &KeyArgs,
    operation: Operation,
) -> Result<T, CliError> {
    let key = Key::new(Kind::Secret, policy::NAMESPACE, "skiff-s3");
    let client = &repository.session.client;
    let is_new = keys.s3_from_env && store_s3_keys(client, &key).await?;
    let result = repository.call(operation).await.map_err(CliError::from);
    if !is_new || result.is_ok() {
        return result;
    }
    let removed = client.delete(&key, &DeleteOptions::default()).await;
    match result {
        Err(CliError::Failed(why)) if removed.is_ok() => Err(CliError::Failed(format!(
            "{why} (the AWS variables were not stored; pass --s3-from-env again)"
        ))),
        other => other,
    }
}

/// Returns whether the Secret was created.
async fn store_s3_keys(client: &Client, key: &Key) -> Result<bool, CliError> {
    let mut data = s3_settings(|name| std::env::var(name).ok())?;
    if let Some(path) = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()) {
        let bundle = std::fs::read(&path).map_err(CliError::file("read", path.as_ref()))?;
        data.insert("ca.crt".into(), STANDARD.encode(bundle).into());
    }
    match client.get_opt::<Value>(key).await? {
        Some(old) if Secret::of(&old).data().as_object() == Some(&data) => Ok(false),
        Some(_) => Err(CliError::usage(
            "the Secret kube-system/skiff-s3 exists with other settings; leave out --s3-from-env to use it, or delete it",
        )),
        None => {
            let secret = json!({"metadata": {"name": key.name}, "data": data});
            client
                .create::<Value>(key.kind, Some(&key.namespace), &secret, &WriteOptions::default())
                .await?;
            Ok(true)
        }
    }
}

/// The data of the S3 Secret. Where two variables have the same meaning, they rank as in the AWS CLI.
fn s3_settings(variable: impl Fn(&str) -> Option<String>) -> Result<Map<String, Value>, CliError> {
    let read = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
    let mut data = Map::new();
    for (index, name) in S3_VARIABLES.into_iter().enumerate() {
        let value = match name {
            "AWS_ENDPOINT_URL" => read("AWS_ENDPOINT_URL_S3").or_else(|| read(name)),
            "AWS_REGION" => read(name).or_else(|| read("AWS_DEFAULT_REGION")),
            _ => read(name),
        };
        if let Some(value) = value {
            data.insert(name.into(), STANDARD.encode(value.trim()).into());
        } else if index < 2 {
            return Err(CliError::Usage(format!("--s3-from-env needs the variable {name}")));
        }
    }
    Ok(data)
}

/// The password from `--password-file`.
pub(super) fn given_password(keys: &KeyArgs) -> Result<Option<String>, CliError> {
    let read = |path| read_password(path).map_err(CliError::file("read the password from", path));
    keys.password_file.as_deref().map(read).transpose()
}

fn read_password(path: &Path) -> io::Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(policy::PASSWORD_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    policy::password(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_standard_variables_rank_as_in_the_aws_cli() {
        let cases = [
            ("", "AWS_REGION", "AWS_REGION"),
            ("AWS_REGION", "AWS_REGION", "AWS_DEFAULT_REGION"),
            ("", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"),
            ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL"),
        ];
        for (unset, stored, source) in cases {
            let data = s3_settings(|name| (name != unset).then(|| name.to_owned())).unwrap();
            assert_eq!(data[stored], STANDARD.encode(source), "{source}");
        }
        assert!(s3_settings(|_| Some(" ".to_owned())).is_err());
    }
}
