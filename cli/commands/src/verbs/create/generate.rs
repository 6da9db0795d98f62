//! Builds the objects that `skiff create` makes from flags, as kubectl does. No message quotes a value.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::InconsistentKeys;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde_json::{Map, Value, json};
use skiff_api::Kind;
use skiff_api::image::ImageName;

use crate::args::{BindingArgs, CreateKind, DataArgs, NewObject, SecretKind};
use crate::output::error::CliError;

/// Kubernetes' limit for the content of a ConfigMap or Secret.
const BYTES_MAX: usize = 1 << 20;

/// The object, without its type and name.
pub(super) fn object(what: &CreateKind) -> Result<(Kind, &NewObject, Value), CliError> {
    Ok(match what {
        CreateKind::Namespace(new) => (Kind::Namespace, new, json!({})),
        CreateKind::Configmap(args) => (Kind::ConfigMap, &args.new, Data::read(args)?.config_map()),
        CreateKind::Secret(SecretKind::Generic { data, type_ }) => {
            (Kind::Secret, &data.new, Data::read(data)?.secret(type_))
        }
        CreateKind::Secret(SecretKind::Tls { new, cert, key }) => {
            (Kind::Secret, new, tls(cert, key)?)
        }
        CreateKind::Secret(SecretKind::DockerRegistry {
            new,
            docker_server,
            docker_username,
            docker_password,
        }) => {
            let auths = json!({docker_server: login(docker_username, docker_password)});
            (Kind::Secret, new, pull_secret(&auths))
        }
        CreateKind::Deployment { new, image, replicas, port, command } => {
            let labels = json!({"app": new.name});
            let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container(image, *port, command)]}});
            let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
            (Kind::Deployment, new, json!({"metadata": {"labels": labels}, "spec": spec}))
        }
        CreateKind::Rolebinding(args) => (Kind::RoleBinding, &args.new, binding(args)),
        CreateKind::Clusterrolebinding(args) => {
            (Kind::ClusterRoleBinding, &args.new, binding(args))
        }
    })
}

fn binding(args: &BindingArgs) -> Value {
    let named = |kind: &str, name: &String| json!({"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name});
    let users = args.users.iter().map(|name| named("User", name));
    let groups = args.groups.iter().map(|name| named("Group", name));
    let subjects: Vec<_> = users.chain(groups).collect();
    json!({"roleRef": named("ClusterRole", &args.clusterrole), "subjects": subjects})
}

fn container(image: &str, port: Option<u16>, command: &[String]) -> Value {
    let name = ImageName::parse(image).name.rsplit('/').next().unwrap_or_default();
    let mut fields = vec![("name", json!(name.replace(['_', '.'], "-"))), ("image", json!(image))];
    fields.extend(port.map(|port| ("ports", json!([{"containerPort": port}]))));
    if !command.is_empty() {
        fields.push(("command", json!(command)));
    }
    fields.into_iter().collect()
}

/// One registry's entry in a Docker configuration.
pub(crate) fn login(user: &str, password: &str) -> Value {
    json!({"username": user, "password": password, "auth": STANDARD.encode(format!("{user}:{password}"))})
}

/// The type and data of a Secret with these logins.
pub(crate) fn pull_secret(auths: &Value) -> Value {
    let config = STANDARD.encode(json!({"auths": auths}).to_string());
    json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": config}})
}

fn tls(cert: &Path, key: &Path) -> Result<Value, CliError> {
    let mut data = Data::default();
    let mut texts = Vec::new();
    for (name, path, label) in [("tls.crt", cert, "CERTIFICATE"), ("tls.key", key, "PRIVATE KEY")] {
        let text = read_text(path)?;
        if !text.contains(&format!("{label}-----")) {
            return Err(CliError::Usage(format!("{} has no {label} in PEM", path.display())));
        }
        data.add(name, text.clone().into())?;
        texts.push(text);
    }
    if is_mismatched(&texts.join("\n")) {
        return Err(CliError::Usage(format!(
            "{} is not the key of the first certificate in {}",
            key.display(),
            cert.display()
        )));
    }
    Ok(data.secret("kubernetes.io/tls"))
}

/// Whether the first key in PEM is proven not to be that of the first certificate. Pods may use kinds of keys that
/// this cannot read.
fn is_mismatched(pem: &str) -> bool {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes());
    let (Ok(certificate), Ok(key)) = (certificate, PrivateKeyDer::from_pem_slice(pem.as_bytes()))
    else {
        return false;
    };
    let pair =
        CertifiedKey::from_der(vec![certificate], key, &rustls::crypto::ring::default_provider());
    matches!(pair, Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)))
}

fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(CliError::file("read", path))? > BYTES_MAX {
        return Err(CliError::Usage(format!("{} is larger than 1 MiB", path.display())));
    }
    Ok(bytes)
}

fn read_text(path: &Path) -> Result<String, CliError> {
    let text = skiff_api::manifest::to_text(read(path)?);
    let text =
        text.ok_or_else(|| CliError::Usage(format!("{} is not valid UTF-8", path.display())))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// The content of a ConfigMap or Secret.
#[derive(Default)]
struct Data(BTreeMap<String, Vec<u8>>);

impl Data {
    fn read(args: &DataArgs) -> Result<Self, CliError> {
        let mut data = Self::default();
        for literal in &args.from_literal {
            let (key, value) = literal
                .split_once('=')
                .ok_or_else(|| CliError::usage("--from-literal takes KEY=VALUE"))?;
            data.add(key, value.into())?;
        }
        for source in &args.from_file {
            match source.split_once('=') {
                Some((key, path)) => data.add(key, read(Path::new(path))?)?,
                None => data.add_path(Path::new(source))?,
            }
        }
        for path in &args.from_env_file {
            data.add_variables(path)?;
        }
        Ok(data)
    }

    fn add(&mut self, key: &str, value: Vec<u8>) -> Result<(), CliError> {
        match self.0.insert(key.to_owned(), value) {
            Some(_) => Err(CliError::Usage(format!("the key {key:?} is given twice"))),
            None => Ok(()),
        }
    }

    fn add_path(&mut self, path: &Path) -> Result<(), CliError> {
        if !path.is_dir() {
            return self.add(&path.file_name().unwrap_or_default().to_string_lossy(), read(path)?);
        }
        for entry in fs::read_dir(path).map_err(CliError::file("read", path))? {
            let file = entry.map_err(CliError::file("read", path))?.path();
            if file.is_file() {
                self.add_path(&file)?;
            }
            if self.0.values().map(Vec::len).sum::<usize>() > BYTES_MAX {
                return Err(CliError::Usage(format!("{} has more than 1 MiB", path.display())));
            }
        }
        Ok(())
    }

    fn add_variables(&mut self, path: &Path) -> Result<(), CliError> {
        for (number, line) in (1_usize..).zip(read_text(path)?.lines().map(str::trim_start)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (key, value) = match line.split_once('=') {
                Some((key, value)) => (key, value.to_owned()),
                None => (line, std::env::var(line).unwrap_or_default()),
            };
            if key.is_empty()
                || !key.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
            {
                return Err(CliError::Usage(format!(
                    "{}:{number}: expected KEY=VALUE, with a key of letters, digits, '-', '.' and '_'",
                    path.display()
                )));
            }
            self.add(key, value.into())?;
        }
        Ok(())
    }

    fn secret(self, type_: &str) -> Value {
        let data: Value =
            self.0.into_iter().map(|(key, value)| (key, STANDARD.encode(value))).collect();
        json!({"type": type_, "data": data})
    }

    fn config_map(self) -> Value {
        let mut fields: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
        for (key, value) in self.0 {
            let (field, text) = match String::from_utf8(value) {
                Ok(text) => ("data", text),
                Err(binary) => ("binaryData", STANDARD.encode(binary.as_bytes())),
            };
            fields.entry(field).or_default().insert(key, text.into());
        }
        json!(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_must_be_that_of_its_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let [own, other] = ["own", "other"].map(|name| {
            let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            let path = directory.path().join(name);
            std::fs::write(path.with_extension("crt"), made.cert.pem()).unwrap();
            std::fs::write(&path, made.signing_key.serialize_pem()).unwrap();
            path
        });
        let certificate = own.with_extension("crt");
        tls(&certificate, &own).unwrap();
        let refusal = tls(&certificate, &other).unwrap_err().to_string();
        assert!(refusal.contains("is not the key"), "{refusal}");
    }
}
