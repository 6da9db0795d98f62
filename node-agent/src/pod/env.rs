//! Builds a container's environment from service variables, literals, references and the downward API, with `$(NAME)`
//! expansion. Pure: the caller fetches the referenced objects.

mod services;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use skiff_api::k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource};

pub use services::services;

use crate::pod::DesiredPod;
use crate::pod::downward_api::{self, FieldError, NodeContext};
use crate::pod::refs::{Ref, RefKind, RefSet, Refs};

/// Size limit of the environment, above what Linux allows for `exec`. Needed because variables that reference each
/// other can double in size with each entry.
const BYTES_MAX: usize = 8 << 20;

/// Why a container's environment cannot be built (`CreateContainerConfigError`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvError {
    /// A referenced object does not exist.
    #[error("{} \"{name}\" not found", kind.label())]
    Missing {
        /// ConfigMap or Secret.
        kind: RefKind,
        /// The object's name.
        name: String,
    },
    /// The object has no such key.
    #[error("couldn't find key {key} in {kind:?} {namespace}/{name}")]
    NoKey {
        /// ConfigMap or Secret.
        kind: RefKind,
        /// The pod's namespace.
        namespace: String,
        /// The object's name.
        name: String,
        /// The missing key.
        key: String,
    },
    /// A referenced value is not valid UTF-8.
    #[error("key {key} in {} {name} is not UTF-8 text", kind.label())]
    NotText {
        /// ConfigMap or Secret.
        kind: RefKind,
        /// The object's name.
        name: String,
        /// The key of the value.
        key: String,
    },
    /// A downward API reference is invalid.
    #[error("cannot resolve environment variable {variable}")]
    Field {
        /// The variable's name.
        variable: String,
        /// The invalid field or resource.
        #[source]
        source: FieldError,
    },
    /// The environment exceeds the size limit.
    #[error("the container's environment variables are larger than {} MiB", BYTES_MAX >> 20)]
    TooLarge,
    /// `valueFrom` has no supported source.
    #[error("environment variable {variable}: valueFrom has no supported source")]
    NoSource {
        /// The variable's name.
        variable: String,
    },
}

/// The objects that a container's environment refers to.
#[must_use]
pub fn wanted(container: &Container) -> RefSet {
    let mut wanted = RefSet::new();
    let mut want = |kind, name: &str| wanted.insert(Ref::new(kind, name));
    for source in container.env_from.iter().flatten() {
        if let Some(map) = &source.config_map_ref {
            want(RefKind::ConfigMap, &map.name);
        }
        if let Some(secret) = &source.secret_ref {
            want(RefKind::Secret, &secret.name);
        }
    }
    let variables = container.env.iter().flatten();
    for source in variables.filter_map(|var| var.value_from.as_ref()) {
        if let Some(map) = &source.config_map_key_ref {
            want(RefKind::ConfigMap, &map.name);
        }
        if let Some(secret) = &source.secret_key_ref {
            want(RefKind::Secret, &secret.name);
        }
    }
    wanted
}

/// Builds a container's environment: service variables first, then the container's own in spec order. A container's
/// variable overrides a service variable of the same name.
///
/// # Errors
/// [`EnvError`] for the first required reference that cannot be resolved.
pub fn build(
    container: &Container,
    pod: &DesiredPod,
    refs: &Refs,
    node: &NodeContext,
    services: Vec<(String, String)>,
) -> Result<Vec<(String, String)>, EnvError> {
    let mut builder = Builder { container, pod, refs, node, env: Env::default() };
    for (name, value) in services {
        builder.env.set(&name, value)?;
    }
    builder.add_objects()?;
    for var in container.env.iter().flatten() {
        if let Some(value) = builder.value(var)? {
            builder.env.set(&var.name, value)?;
        }
    }
    Ok(builder.env.list)
}

/// Replaces each `$(NAME)` with the variable's value. `$$(NAME)` is an escape for a literal `$(NAME)`. References to
/// undefined variables are left unchanged.
#[must_use]
pub fn expand(words: &[String], env: &[(String, String)]) -> Vec<String> {
    let (values, mut budget) = (by_name(env), BYTES_MAX);
    let find = |name: &str| values.get(name).map(|value| (*value).to_owned());
    let expand = |word: &String| expand_with(word, &find, &mut budget);
    words.iter().map(expand).collect()
}

fn by_name(env: &[(String, String)]) -> BTreeMap<&str, &str> {
    env.iter().map(|(name, value)| (&**name, &**value)).collect()
}

/// Like [`expand`], but every referenced variable must have a non-empty value.
///
/// # Errors
/// The names of the variables without a value.
pub fn expand_all(text: &str, env: &[(String, String)]) -> Result<String, Vec<String>> {
    let (values, missing) = (by_name(env), RefCell::new(BTreeSet::new()));
    let find = |name: &str| {
        let value = values.get(name).copied().unwrap_or_default();
        if value.is_empty() {
            missing.borrow_mut().insert(name.to_owned());
        }
        Some(value.to_owned())
    };
    let expanded = expand_with(text, &find, &mut { BYTES_MAX });
    let missing = missing.into_inner();
    if missing.is_empty() { Ok(expanded) } else { Err(missing.into_iter().collect()) }
}

/// Expands `$(NAME)` references in `text`, looking them up with `find`. `budget` limits the total bytes substituted.
/// Substitution stops when the budget is used up, because the result is then too long to pass to a program.
fn expand_with(text: &str, find: &dyn Fn(&str) -> Option<String>, budget: &mut usize) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        if let Some(escaped) = after.strip_prefix('$') {
            out.push('$');
            rest = escaped;
        } else if let Some((name, behind)) =
            after.strip_prefix('(').and_then(|open| open.split_once(')'))
        {
            match (*budget > 0).then(|| find(name)).flatten() {
                Some(value) => {
                    *budget = budget.saturating_sub(value.len());
                    out.push_str(&value);
                }
                None => out.push_str(&format!("$({name})")),
            }
            rest = behind;
        } else {
            out.push('$');
            rest = after;
        }
    }
    out.push_str(rest);
    out
}

/// An ordered list of variables. Setting an existing name replaces its value in place.
#[derive(Default)]
struct Env {
    list: Vec<(String, String)>,
    at: BTreeMap<String, usize>,
    /// Total size of all names and values ever set, including replaced ones.
    bytes: usize,
}

impl Env {
    fn set(&mut self, name: &str, value: String) -> Result<(), EnvError> {
        self.bytes += name.len() + value.len();
        if self.bytes > BYTES_MAX {
            return Err(EnvError::TooLarge);
        }
        match self.at.get(name).and_then(|at| self.list.get_mut(*at)) {
            Some(entry) => entry.1 = value,
            None => {
                self.at.insert(name.to_owned(), self.list.len());
                self.list.push((name.to_owned(), value));
            }
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Option<String> {
        let (_, value) = self.list.get(*self.at.get(name)?)?;
        Some(value.clone())
    }
}

struct Builder<'a> {
    container: &'a Container,
    pod: &'a DesiredPod,
    refs: &'a Refs,
    node: &'a NodeContext,
    env: Env,
}

impl Builder<'_> {
    fn add_objects(&mut self) -> Result<(), EnvError> {
        for source in self.container.env_from.iter().flatten() {
            let (kind, name, optional) = match (&source.config_map_ref, &source.secret_ref) {
                (Some(map), _) => (RefKind::ConfigMap, &map.name, map.optional),
                (None, Some(secret)) => (RefKind::Secret, &secret.name, secret.optional),
                (None, None) => continue,
            };
            let Some(data) = self.refs.get(kind, name) else {
                if optional.unwrap_or(false) {
                    continue;
                }
                return Err(EnvError::Missing { kind, name: name.clone() });
            };
            let prefix = source.prefix.as_deref().unwrap_or("");
            for (key, value) in data {
                let value = text(kind, name, key, value)?;
                self.env.set(&format!("{prefix}{key}"), value)?;
            }
        }
        Ok(())
    }

    fn value(&self, var: &EnvVar) -> Result<Option<String>, EnvError> {
        if let Some(source) = &var.value_from {
            return self.resolve(&var.name, source);
        }
        let (value, mut budget) = (var.value.as_deref().unwrap_or(""), BYTES_MAX);
        let find = |name: &str| self.env.get(name);
        Ok(Some(expand_with(value, &find, &mut budget)))
    }

    fn resolve(&self, variable: &str, source: &EnvVarSource) -> Result<Option<String>, EnvError> {
        let wrong = |source| EnvError::Field { variable: variable.to_owned(), source };
        if let Some(field) = &source.field_ref {
            let value = downward_api::field(&field.field_path, self.pod, self.node);
            return value.map(Some).map_err(wrong);
        }
        if let Some(resource) = &source.resource_field_ref {
            let value = downward_api::resource(resource, Some(self.container), self.pod, self.node);
            return value.map(Some).map_err(wrong);
        }
        if let Some(map) = &source.config_map_key_ref {
            return self.key(RefKind::ConfigMap, &map.name, &map.key, map.optional);
        }
        if let Some(secret) = &source.secret_key_ref {
            return self.key(RefKind::Secret, &secret.name, &secret.key, secret.optional);
        }
        Err(EnvError::NoSource { variable: variable.to_owned() })
    }

    fn key(
        &self,
        kind: RefKind,
        name: &str,
        key: &str,
        optional: Option<bool>,
    ) -> Result<Option<String>, EnvError> {
        let data = self.refs.get(kind, name);
        match data.and_then(|data| data.get(key)) {
            Some(value) => text(kind, name, key, value).map(Some),
            None if optional.unwrap_or(false) => Ok(None),
            None if data.is_none() => Err(EnvError::Missing { kind, name: name.to_owned() }),
            None => Err(EnvError::NoKey {
                kind,
                namespace: self.pod.pod.namespace.to_string(),
                name: name.to_owned(),
                key: key.to_owned(),
            }),
        }
    }
}

fn text(kind: RefKind, name: &str, key: &str, value: &[u8]) -> Result<String, EnvError> {
    String::from_utf8(value.to_vec()).map_err(|_| EnvError::NotText {
        kind,
        name: name.to_owned(),
        key: key.to_owned(),
    })
}

#[cfg(test)]
mod tests;
