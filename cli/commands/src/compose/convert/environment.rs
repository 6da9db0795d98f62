//! Converts a service's environment variables and labels, including those in files.

use serde_json::{Map, Value, json};

use super::files::PathEntry;
use super::item::{Fields, Item};
use super::load::{self, Lookup, SourceFile, Variables};
use super::secrecy::Secrecy;
use super::{Context, text};

/// Linux starts no program with a longer `NAME=VALUE`.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;
/// An object's annotations hold 256 KiB, and those of a Secret repeat its values in Base64.
const VARIABLES_BYTES_MAX: usize = 190 << 10;

fn check_sizes(service: &Fields<'_>, all: &Variables) {
    let bytes = |(name, value): (&String, &String)| name.len() + 1 + value.len();
    for (name, _) in all.iter().filter(|variable| bytes(*variable) > VARIABLE_BYTES_MAX) {
        service.error(format!(
            "the variable {name} is longer than the 128 KiB that Linux allows; mount it as a file"
        ));
    }
    if all.iter().map(bytes).sum::<usize>() > VARIABLES_BYTES_MAX {
        service
            .error("the variables have more than 190 KiB together; mount the large ones as files");
    }
}

/// The container's `env`: the variables from `env_file`, overridden by those from `environment`. For `up`, the values
/// from files and other secret ones go to `secrecy` instead.
pub(super) fn variables(
    service: &mut Fields<'_>,
    context: &Context<'_>,
    secrecy: &mut Secrecy,
) -> Vec<Value> {
    let own = service.take_fields("environment").into_items();
    let outer = |name: &str| {
        let own = || own.iter().find(|(key, _)| key == name)?.1.text();
        context.variables.get(name).cloned().or_else(own)
    };
    let mut all = from_files(service, context, &outer);
    for (name, item) in &own {
        match item.text() {
            Some(value) => all.insert(name.clone(), value),
            None => all.remove(name),
        };
        let is_other = |value: &String| item.text().as_ref() != Some(value);
        if secrecy.is_literal(name) && context.in_cluster.get(name).is_some_and(is_other) {
            item.warn(format!(
                "this value hides the one from `skiff env`; to use that, write ${{{name}}}"
            ));
        }
    }
    all.retain(|name, _| {
        let is_valid = !name.is_empty() && name.chars().all(|c| matches!(c, ' '..='~') && c != '=');
        if !is_valid {
            service.warn(format!(
                "the variable {name:?} is left out; a name must be printable ASCII without ="
            ));
        }
        is_valid
    });
    check_sizes(service, &all);
    let mut plain = Vec::new();
    for (name, value) in all {
        let is_from_file = context.target.is_up && own.iter().all(|(key, _)| *key != name);
        if is_from_file || secrecy.covers(&name, &value) {
            secrecy.hide(name, value);
        } else {
            plain.push(json!({"name": name, "value": text::literal(value)}));
        }
    }
    plain
}

/// The variables of `env_file`. Those in the cluster replace a file's entries, and count as entries of the project's `.env`.
fn from_files(service: &mut Fields<'_>, context: &Context<'_>, outer: Lookup<'_>) -> Variables {
    let (mut all, mut has_default_file) = (Variables::new(), false);
    for item in service.take_items("env_file") {
        let path = item.value.get("path").unwrap_or(&item.value).as_str().unwrap_or_default();
        has_default_file |= context.absolute(path) == context.absolute(".env");
        read_file(&item, context, outer, &mut all);
    }
    for (name, value) in context.in_cluster {
        if has_default_file {
            all.insert(name.clone(), value.clone());
        } else if let Some(own) = all.get_mut(name).filter(|own| *own != value) {
            service.warn(format!("{name} from `skiff env` hides the value in its env file"));
            own.clone_from(value);
        }
    }
    all.extend(context.target.variables.clone());
    for (name, value) in &mut all {
        *value = load::parts::enclose(name, std::mem::take(value), outer);
    }
    all
}

/// Adds the variables of one entry of `env_file` or `label_file`.
fn read_file(item: &Item<'_>, context: &Context<'_>, outer: Lookup<'_>, read: &mut Variables) {
    let (mut path, mut is_required, mut is_raw) = (Some(item.clone()), true, false);
    if item.value.is_object() {
        let mut fields = item.clone().fields();
        path = fields.take("path");
        is_required = fields.take("required").is_none_or(|required| required.is_on());
        let raw = |format: Item<'_>| {
            format.read("a known format; use raw", |text| (text == "raw").then_some(()))
        };
        is_raw = fields.take("format").and_then(raw).is_some();
        fields.finish();
    }
    let Some(path) = path.and_then(|path| path.text()) else {
        return item.error("path is missing");
    };
    let file = SourceFile::at(path.into());
    if !is_required && matches!((context.read_path)(&file.path), Ok(PathEntry::Missing)) {
        return;
    }
    match load::read_variables(context.read_path, &file, is_raw, outer, read) {
        Ok(warnings) => warnings.into_iter().for_each(|warning| item.warn(warning)),
        Err(error) => item.error(skiff_util::Chain(&error).to_string()),
    }
}

/// Converts Compose `labels` and `annotations` to pod annotations. Labels do not become pod labels, because Kubernetes
/// restricts label values.
pub(super) fn annotations(
    service: &mut Fields<'_>,
    context: &Context<'_>,
    secrecy: &Secrecy,
) -> Map<String, Value> {
    let mut all = Variables::new();
    for item in service.take_items("label_file") {
        read_file(&item, context, &|_| None, &mut all);
    }
    let labels = service.take_fields("labels");
    for fields in [labels.clone(), service.take_fields("annotations")] {
        let items = fields.into_items().into_iter();
        all.extend(items.map(|(name, item)| (name, item.text().unwrap_or_default())));
    }
    for (prefix, proxy) in [("traefik.", "Traefik"), ("caddy", "Caddy")] {
        if all.keys().any(|name| name.starts_with(prefix)) {
            labels.warn(format!("{proxy} labels have no effect; create an Ingress instead"));
        }
    }
    all.retain(|name, value| {
        let mut variables = context.variables.iter();
        if variables.any(|(variable, secret)| secrecy.is_credential_in(variable, secret, value)) {
            labels.warn(format!("{name} is left out, because it would show a password"));
            return false;
        }
        let is_valid = match name.split_once('/') {
            Some((prefix, name)) => text::is_domain(prefix) && text::is_label(name),
            None => text::is_label(name),
        };
        if !is_valid {
            labels.warn(format!(
                "{name:?} is left out, because it is not valid as an annotation's key"
            ));
        }
        is_valid
    });
    all.into_iter().map(|(name, value)| (name, value.into())).collect()
}
