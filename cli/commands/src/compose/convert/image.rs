//! Converts a service's `image` and `pull_policy`, and turns its `build` into the arguments of `docker build`.

use std::path::Path;

use serde_json::Value;
use skiff_api::image::ImageName;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};
use super::{Context, Draft, files, text};
use crate::json;
use crate::output::print::quote;

/// The fields of `build` of which each value becomes a flag.
const VALUES: [(&str, &str); 10] = [
    ("target", "target"),
    ("network", "network"),
    ("shm_size", "shm-size"),
    ("cache_from", "cache-from"),
    ("cache_to", "cache-to"),
    ("no_cache_filter", "no-cache-filter"),
    ("tags", "tag"),
    ("entitlements", "allow"),
    ("provenance", "provenance"),
    ("sbom", "sbom"),
];
const SWITCHES: [(&str, &str); 3] =
    [("no_cache", "--no-cache"), ("pull", "--pull"), ("privileged", "--allow=security.insecure")];

/// What `up` has found out about a service's image.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    /// The name that is derived from its content, if `up` has built it.
    pub built: Option<String>,
    /// Identifies the content of an image from `skiff image load`.
    pub digest: Option<String>,
    /// The TCP ports that it exposes.
    pub ports: Vec<u16>,
    /// Its architecture, if the cluster has it for only one. A node that joins later may have another.
    pub arch: Option<String>,
    /// The digest in its registry, which its pods name.
    pub pinned: Option<String>,
    /// The paths of its `VOLUME`, once they are known.
    pub volumes: Option<Vec<String>>,
}

/// How to build a service's image, in the project directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Build {
    /// The image's name on this machine.
    pub tag: String,
    /// Whether the service names that image, which may then be in a registry.
    pub is_named: bool,
    /// Whether it is built without `--build`.
    pub is_forced: bool,
    pub context: String,
    pub flags: Vec<String>,
    /// The text of the Dockerfile, for standard input.
    pub inline: Option<String>,
    /// The variables that carry secrets.
    pub variables: Vec<(String, String)>,
    /// The platforms that it supports; empty for any.
    pub platforms: Vec<String>,
    /// The contexts that are another service's image, each with that service.
    pub bases: Vec<(String, String)>,
}

impl Build {
    /// Whether both would build the same image.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.context == other.context
            && self.flags == other.flags
            && self.inline == other.inline
            && self.bases == other.bases
    }
}

/// Consumes `image`, `pull_policy` and `build`. `secrets` are the project's definitions.
pub(super) fn take(
    draft: &mut Draft<'_>,
    context: &Context<'_>,
    secrets: &Value,
    container: &mut ObjectBuilder,
    pod: &mut ObjectBuilder,
) -> Option<Build> {
    let service = &mut draft.fields;
    let named = service.take_text("image").filter(|image| !image.is_empty());
    let default = || format!("{}-{}", context.project.name, draft.own_name.to_lowercase());
    let tag = named.clone().unwrap_or_else(default);
    let build = service.take("build").map(|item| Build {
        is_named: named.is_some(),
        is_forced: service.peek("pull_policy").is_some_and(|policy| policy == "build"),
        ..Build::read(item.fields(), &tag, context, secrets)
    });
    if named.is_none() && build.is_none() {
        service.error("an image is required");
    }
    container.set("imagePullPolicy", pull_policy(&tag, service)).set("image", tag.as_str());
    let known = context.target.images.get(&draft.name).cloned().unwrap_or_default();
    if let Some(digest) = known.pinned {
        container.set("imagePullPolicy", "IfNotPresent");
        container.set("image", format!("{tag}@{digest}"));
    }
    if let Some(name) = known.built {
        // No registry has this name, unless a stranger has taken it.
        container.set("imagePullPolicy", "Never").set("image", name);
    } else if let Some(secret) = context.target.pull_secrets.get(ImageName::parse(&tag).registry())
    {
        pod.set("imagePullSecrets", serde_json::json!([{"name": secret}]));
    }
    if let Some(arch) = known.arch {
        pod.put_in("nodeSelector", "kubernetes.io/arch", arch);
    }
    build
}

/// The `imagePullPolicy`. Compose pulls only missing images. Kubernetes always pulls untagged and `:latest` images by
/// default, which would fail for a locally built image.
fn pull_policy(image: &str, service: &mut Fields<'_>) -> Option<&'static str> {
    let asked = service.take("pull_policy");
    let policy = |text: &str| match text {
        "always" => Some("Always"),
        "missing" | "if_not_present" => Some("IfNotPresent"),
        "never" | "build" => Some("Never"),
        _ => None,
    };
    if let Some(asked) = asked {
        match policy(&asked.text()?) {
            None => asked
                .warn("only always, missing and never are supported; a missing image is pulled"),
            known => return known,
        }
    }
    let last = image.rsplit('/').next().unwrap_or(image);
    let is_latest = !last.contains([':', '@']) || last.ends_with(":latest");
    is_latest.then_some("IfNotPresent")
}

/// A word of a command in a message. The value of a build argument may be a password.
fn shown(word: &str) -> String {
    match word.strip_prefix("--build-arg=").and_then(|pair| pair.split_once('=')) {
        Some((name, _)) => quote(&format!("--build-arg={name}=VALUE")),
        None => quote(word),
    }
}

impl Build {
    fn read(mut fields: Fields<'_>, tag: &str, context: &Context<'_>, secrets: &Value) -> Self {
        let directory = fields.take_text("context").unwrap_or_else(|| ".".to_owned());
        let mut build = Self {
            tag: tag.to_owned(),
            context: files::expand_home(Path::new(&directory)).display().to_string(),
            inline: fields.take_text("dockerfile_inline"),
            platforms: fields.take_texts("platforms"),
            ..Self::default()
        };
        build.take_dockerfile(&mut fields);
        for (field, flag) in VALUES {
            fields.take_texts(field).iter().for_each(|value| build.flag(flag, value));
        }
        for (field, flag) in SWITCHES {
            if fields.take_switch(field) {
                build.flags.push(flag.to_owned());
            }
        }
        build.take_mappings(&mut fields, context);
        build.take_access(&mut fields);
        for item in fields.take_items("secrets") {
            build.add_secret(&item, secrets, context);
        }
        if !context.target.is_up {
            let words = build
                .flags
                .iter()
                .chain([&build.context])
                .map(|word| shown(word))
                .collect::<Vec<_>>()
                .join(" ");
            let tag = quote(tag);
            fields.warn(format!("only `up` builds images: run `docker build -t {tag} {words}`, then `skiff image load {tag}`"));
        }
        fields.finish();
        build
    }

    /// The value is joined to the flag, so that it cannot be taken for another one.
    fn flag(&mut self, name: &str, value: &str) {
        self.flags.push(format!("--{name}={value}"));
    }

    fn take_dockerfile(&mut self, fields: &mut Fields<'_>) {
        let is_remote = self.context.contains("://") || self.context.starts_with("git@");
        match (fields.take_text("dockerfile"), &self.inline) {
            (Some(_), Some(_)) => fields.error("give either dockerfile or dockerfile_inline"),
            (Some(file), None) if is_remote => self.flag("file", &file),
            (Some(file), None) => {
                self.flag("file", &Path::new(&self.context).join(file).display().to_string())
            }
            (None, Some(_)) => self.flag("file", "-"),
            (None, None) => {}
        }
    }

    fn take_mappings(&mut self, fields: &mut Fields<'_>, context: &Context<'_>) {
        for (name, item) in fields.take_fields("args").into_items() {
            if let Some(value) = item.text().or_else(|| context.variables.get(&name).cloned()) {
                self.flag("build-arg", &format!("{name}={value}"));
            }
        }
        for (name, item) in fields.take_fields("labels").into_items() {
            self.flag("label", &format!("{name}={}", item.text().unwrap_or_default()));
        }
        for (name, item) in fields.take_fields("additional_contexts").into_items() {
            let source = item.text().unwrap_or_default();
            match source.strip_prefix("service:") {
                Some(service) => self.bases.push((name, text::name(service))),
                None => self.flag("build-context", &format!("{name}={source}")),
            }
        }
        for (name, item) in fields.take_fields("ulimits").into_items() {
            let limits =
                ["soft", "hard"].map(|key| item.value.get(key).unwrap_or(&item.value).to_string());
            self.flag("ulimit", &format!("{name}={}", limits.join(":").replace('"', "")));
        }
    }

    fn take_access(&mut self, fields: &mut Fields<'_>) {
        for host in fields.take_texts("extra_hosts") {
            self.flag("add-host", &host.replacen('=', ":", 1));
        }
        let key = |(id, path): (String, Item<'_>)| {
            path.text().map_or(id.clone(), |path| format!("{id}={path}"))
        };
        let keys = match fields.take("ssh") {
            Some(item) if item.value.is_object() => {
                item.fields().into_items().into_iter().map(key).collect()
            }
            item => item.map(Item::texts).unwrap_or_default(),
        };
        keys.iter().for_each(|key| self.flag("ssh", key));
    }

    fn add_secret(&mut self, item: &Item<'_>, secrets: &Value, context: &Context<'_>) {
        let source = json::text(item.value.get("source").unwrap_or(&item.value), "");
        let id = item.value.get("target").and_then(Value::as_str).unwrap_or(source);
        let field = |name: &str| secrets.get(source)?.get(name)?.as_str();
        let origin = if let Some(file) = field("file") {
            format!("src={}", context.absolute(file))
        } else if let Some(content) = field("content") {
            let variable = format!("SKIFF_BUILD_SECRET_{}", self.variables.len());
            self.variables.push((variable.clone(), content.to_owned()));
            format!("env={variable}")
        } else {
            return item.warn(format!("the secret {source} is left out, because it has neither a file nor a variable that is set"));
        };
        // Docker reads the value as CSV.
        let cells =
            [format!("id={id}"), origin].map(|cell| format!("\"{}\"", cell.replace('"', "\"\"")));
        self.flag("secret", &cells.join(","));
    }
}
