//! Resolves a container's variables in the agent's order, and recognizes values that were not meant as they are.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skiff_api::Kind;
use skiff_api::json::{at, text};
use skiff_objects::{EnvVar, Parse as _, Secret};

use super::{Content, Environment, Gap, Origin, Reader, each};

const SOURCES: [(Kind, &str); 2] = [(Kind::ConfigMap, "configMap"), (Kind::Secret, "secret")];
/// The longest value that is expanded, in bytes. References to references could otherwise grow without bound.
const EXPANDED_MAX: usize = 4096;
/// The most variables that are read.
const VARIABLES_MAX: usize = 1000;

pub(crate) struct Variable {
    pub(crate) name: String,
    /// `None` if only the node knows it, or the user may not read it.
    pub(crate) value: Option<String>,
    pub(crate) origin: Origin,
    /// Whether it comes through `envFrom`, which often sets more than one container needs.
    pub(crate) is_bulk: bool,
    /// An earlier definition with another value, which this one overrides.
    pub(crate) overrides: Option<Origin>,
}

/// A sign that a value is not what its author meant.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// It has `$NAME`, `${NAME}`, or `$(NAME)` of a variable that is not defined before it.
    Unexpanded(String),
    /// It begins or ends with white space, such as the line break that `echo` adds.
    Padded,
    Quoted,
    /// It is itself base64.
    Encoded,
    Empty,
}

impl Defect {
    pub(crate) fn of(value: &str) -> Option<Self> {
        let is_name = |character: char| {
            character.is_ascii_uppercase() || character.is_ascii_digit() || character == '_'
        };
        let name_after = |mark: &str| {
            let name = value.split_once(mark)?.1.split(|character| !is_name(character)).next()?;
            (name.len() > 2 && name.starts_with(char::is_alphabetic)).then(|| name.to_owned())
        };
        let is_quoted =
            |quote: char| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
        let is_text =
            |bytes: Vec<u8>| bytes.len() > 4 && bytes.trim_ascii().iter().all(u8::is_ascii_graphic);
        if value.is_empty() {
            Some(Self::Empty)
        } else if value.trim().contains('\n') {
            None
        } else if let Some(name) = ["$(", "${", "$"].into_iter().find_map(name_after) {
            Some(Self::Unexpanded(name))
        } else if value != value.trim() {
            Some(Self::Padded)
        } else if is_quoted('"') || is_quoted('\'') {
            Some(Self::Quoted)
        } else {
            STANDARD.decode(value).is_ok_and(is_text).then_some(Self::Encoded)
        }
    }
}

impl Variable {
    pub(crate) fn is_secret(&self) -> bool {
        matches!(&self.origin, Origin::Entry(key, _) if key.kind == Kind::Secret)
    }

    pub(crate) fn is_credential(&self) -> bool {
        crate::credentials::names_a_credential(&self.name)
    }
}

impl Environment {
    pub(super) fn read_variables(&mut self, reader: Reader<'_>, container: &str) {
        for source in each(reader.pod, &format!("{container}/envFrom")).take(VARIABLES_MAX) {
            self.read_bulk(reader, &source);
        }
        for variable in each(reader.pod, &format!("{container}/env")).take(VARIABLES_MAX) {
            self.read_single(reader, &variable);
        }
    }

    fn define(
        &mut self,
        name: String,
        value: Option<String>,
        origin: Origin,
    ) -> Option<&mut Variable> {
        let earlier = self.variables.remove(&name);
        if self.variables.len() >= VARIABLES_MAX {
            self.is_partial = true;
            return None;
        }
        let variable = Variable {
            name: name.clone(),
            overrides: earlier
                .filter(|variable| variable.value != value)
                .map(|variable| variable.origin),
            value,
            origin,
            is_bulk: false,
        };
        self.has_secret_variable |= variable.is_secret();
        Some(self.variables.entry(name).or_insert(variable))
    }

    fn read_bulk(&mut self, reader: Reader<'_>, source: &str) -> Option<()> {
        let (object, pointer) = SOURCES.iter().find_map(|(kind, word)| {
            let pointer = format!("{source}/{word}Ref/name");
            Some((reader.key(*kind, &pointer)?, pointer))
        })?;
        let prefix = text(reader.pod, &format!("{source}/prefix"));
        match reader.content(&object) {
            Content::Absent => self.gaps.push(Gap { object, entry: None, pointer, variable: None }),
            Content::Hidden => {
                self.is_partial = true;
                // It may override any of them.
                self.variables.values_mut().for_each(|variable| variable.value = None);
            }
            Content::Entries(all) => {
                let stored = reader.state.get(&object)?.parse::<Secret>();
                // `binaryData` sets no variables.
                for (entry, bytes) in
                    all.into_iter().filter(|(entry, _)| stored.data().get(entry).is_some())
                {
                    let name = format!("{prefix}{entry}");
                    let origin = Origin::Entry(object.clone(), entry);
                    self.define(name, String::from_utf8(bytes).ok(), origin)?.is_bulk = true;
                }
            }
        }
        Some(())
    }

    fn read_single(&mut self, reader: Reader<'_>, pointer: &str) {
        let spec = at(reader.pod, pointer);
        let spec = EnvVar::of(spec);
        let name = spec.name().to_owned();
        let source = SOURCES.iter().find_map(|(kind, word)| {
            let reference = format!("{pointer}/valueFrom/{word}KeyRef");
            Some((reader.key(*kind, &format!("{reference}/name"))?, reference))
        });
        let Some((object, reference)) = source else {
            let value = self.expand(spec.value()).filter(|_| !spec.has_value_from());
            self.define(name, value, Origin::Pod(format!("{pointer}/value")));
            return;
        };
        let entry = text(reader.pod, &format!("{reference}/key")).to_owned();
        let value = match reader.content(&object) {
            Content::Hidden => None,
            Content::Entries(mut all) if all.contains_key(&entry) => all.remove(&entry),
            content @ (Content::Entries(_) | Content::Absent) => {
                let entry = matches!(content, Content::Entries(_)).then_some(entry);
                let field = if entry.is_some() { "key" } else { "name" };
                let pointer = format!("{reference}/{field}");
                return self.gaps.push(Gap { object, entry, pointer, variable: Some(name) });
            }
        };
        let value = value.and_then(|bytes| String::from_utf8(bytes).ok());
        self.define(name, value, Origin::Entry(object, entry));
    }

    /// Replaces each `$(NAME)` that is defined so far. `None` if the result is unknown.
    pub(crate) fn expand(&self, template: &str) -> Option<String> {
        let mut parts = template.split("$(");
        let mut result = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = part.split_once(')').unwrap_or(("", part));
            match self.variables.get(name) {
                Some(variable) => result.extend([variable.value.as_deref()?, rest]),
                None if self.is_partial || name.contains("_SERVICE_") => return None,
                None => result.extend(["$(", part]),
            }
            if result.len() > EXPANDED_MAX {
                return None;
            }
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::Defect;

    #[test]
    fn values_that_were_not_meant_are_recognized() {
        for (value, expected) in [
            ("http://$(DB_HOST)/", Some(Defect::Unexpanded("DB_HOST".into()))),
            ("${DB_HOST}:80", Some(Defect::Unexpanded("DB_HOST".into()))),
            ("hunter2\n", Some(Defect::Padded)),
            ("\"8080\"", Some(Defect::Quoted)),
            ("aHVudGVyMg==", Some(Defect::Encoded)),
            ("password", None),
            ("$2y$10$abc", None),
            ("-----BEGIN\nabc\n", None),
        ] {
            assert_eq!(Defect::of(value), expected, "{value:?}");
        }
    }
}
