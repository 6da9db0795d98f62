//! Guesses about a variable that is missing, malformed or a refused password. No variable's value is ever shown.

use skiff_api::finding::Cause;
use skiff_api::{Kind, Object};

use super::Container;
use crate::environment::{Content, Defect, Origin, Variable};
use crate::output::{Complaint, Output};
use crate::problem::Problem;
use crate::text::intended;

/// Whether a word has the form of a variable's name, and not that of a constant such as `MODULE_NOT_FOUND`.
fn is_variable_name(word: &str) -> bool {
    word.contains('_')
        && word.starts_with(|character: char| character.is_ascii_uppercase())
        && !word.contains(char::is_lowercase)
}

fn place_of(origin: &Origin) -> String {
    match origin {
        Origin::Pod(_) => "the container's env".to_owned(),
        Origin::Entry(key, entry) => {
            format!("the key {entry} of {} {}", key.kind.info().name, key.name)
        }
    }
}

/// The password in a variable: its value, or the password in its URL.
fn password(variable: &Variable) -> Option<&str> {
    let value = variable.value.as_deref()?;
    match value.split_once("://") {
        Some((_, rest)) => Some(rest.rsplit_once('@')?.0.split_once(':')?.1),
        None => variable.name.to_uppercase().contains("PASS").then_some(value),
    }
}

impl Container<'_> {
    /// A guess whose summary continues "The variable NAME, from PLACE,".
    pub(super) fn about_variable(
        &self,
        cause: Cause,
        variable: &Variable,
        what: &str,
        advice: &str,
    ) -> Problem {
        let Variable { name, origin, .. } = variable;
        let mut summary = format!("The variable {name}, from {}, {what}.", place_of(origin));
        summary.extend(self.overridden(origin).map(|line| format!(" {line}")));
        self.pod.at_origin(cause, origin, summary, advice).guessed()
    }

    /// Says what else defines the variable that a value comes from.
    pub(super) fn overridden(&self, origin: &Origin) -> Option<String> {
        let other = self
            .environment()
            .variables
            .values()
            .find(|variable| variable.origin == *origin)?
            .overrides
            .as_ref()?;
        Some(format!("It overrides another value in {}.", place_of(other)))
    }

    /// A variable that the error names and that is not set, if something in the environment was meant to set it.
    pub(super) fn unset_variable(&self, output: &Output) -> Option<Problem> {
        let environment = self.environment();
        let started = environment.started_with.as_ref()?;
        let names = output.identifiers().filter(|word| is_variable_name(word));
        let mut unset = names.filter(|name| !started.env.contains_key(*name));
        unset.find_map(|name| self.misnamed(name).or_else(|| self.unread(name)))
    }

    fn misnamed(&self, name: &str) -> Option<Problem> {
        let variables = &self.environment().variables;
        let own = |variable, what: &str, advice| {
            Some(self.about_variable(Cause::VariableMissing, variable, what, advice))
        };
        let has_line = |variable: &&Variable| {
            let mut lines = variable.value.iter().flat_map(|value| value.lines());
            lines.any(|line| {
                line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['=', ':']))
            })
        };
        if let Some(file) = variables.values().find(has_line) {
            let what = format!("holds a whole file, in which {name} is a line");
            return own(file, &what, "Give each variable its own key");
        }
        let near = intended(name, variables.keys().map(String::as_str))?;
        own(variables.get(near)?, &format!("is set, and {name} is not"), "Correct the name")
    }

    /// An optional reference that leads nowhere, or a key that the container does not read.
    fn unread(&self, name: &str) -> Option<Problem> {
        let pod = self.pod;
        let mut gaps = self.environment().gaps.iter();
        if let Some(gap) = gaps.find(|gap| gap.variable.as_deref().is_none_or(|own| own == name)) {
            let mut problem = pod.missing_entry(&gap.object, gap.entry.as_deref(), &gap.pointer);
            problem.summary += &format!(" The reference is optional, so {name} is not set.");
            return Some(problem.guessed());
        }
        let namespace = &pod.object.key().namespace;
        let mut sources = [Kind::ConfigMap, Kind::Secret]
            .into_iter()
            .flat_map(|kind| pod.rules.list(kind, namespace));
        let has_key = |source: &&Object| matches!(pod.reader().content(source.key()), Content::Entries(all) if all.contains_key(name));
        let source = sources.find(has_key)?.key();
        let what = format!(
            "has no variable {name}; {} {} has that key, but the container does not read it",
            source.kind.info().name,
            source.name
        );
        Some(self.at(Cause::VariableMissing, "/env", &what).fix(pod.advise("Set it")).guessed())
    }

    fn defective(&self, variable: &Variable, defect: &Defect) -> Problem {
        let what = match defect {
            Defect::Unexpanded(inner) => &format!(
                "refers to {inner}, which is not expanded: only $({inner}) in env is, if env defines it earlier"
            ),
            Defect::Padded => {
                "has a line break or white space at its end or start, as `echo` without -n leaves"
            }
            Defect::Quoted => "has quotation marks as a part of its value",
            Defect::Encoded => "is still base64 in the container, as if it was encoded twice",
            Defect::Empty => "is empty",
        };
        self.about_variable(Cause::BadVariable, variable, what, "Correct it")
    }

    /// A variable with a defect that the error names or quotes.
    pub(super) fn malformed_value(&self, output: &Output) -> Option<Problem> {
        let found = self.environment().variables.values().find_map(|variable| {
            let value = variable.value.as_deref()?;
            let defect = Defect::of(value)?;
            let is_meant = match &defect {
                Defect::Unexpanded(inner) => output.names(&variable.name) || output.names(inner),
                Defect::Padded | Defect::Quoted | Defect::Empty => {
                    output.names(&variable.name) || output.names(value.trim())
                }
                Defect::Encoded => output.names(value) && value.len() > 11,
            };
            is_meant.then(|| self.defective(variable, &defect))
        });
        found.or_else(|| self.service_link(output))
    }

    /// A variable whose value an error of parsing quotes.
    pub(super) fn rejected_value(&self, output: &Output) -> Option<Problem> {
        output.about(Complaint::Invalid)?;
        let is_quoted = |value: &str| {
            ['\'', '"'].iter().any(|mark| output.names(&format!("{mark}{value}{mark}")))
        };
        let variable = self
            .environment()
            .variables
            .values()
            .find(|variable| variable.value.as_deref().is_some_and(is_quoted))?;
        Some(self.about_variable(
            Cause::BadVariable,
            variable,
            "has the value that the program rejects",
            "Correct it",
        ))
    }

    /// A variable such as `DB_PORT=tcp://10.0.0.1:80`, which the Service `db` adds to every container.
    fn service_link(&self, output: &Output) -> Option<Problem> {
        let environment = self.environment();
        let (name, _) = environment.started_with.as_ref()?.env.iter().find(|(name, value)| {
            name.ends_with("_PORT")
                && value.starts_with("tcp://")
                && output.names(value)
                && !environment.variables.contains_key(*name)
        })?;
        let summary = format!(
            "A Service gives every container the variable {name}=tcp://…, which the program takes for its own setting."
        );
        let problem = self.pod.at(Cause::BadVariable, "/spec/enableServiceLinks", summary);
        Some(problem.fix(self.pod.advise("Set enableServiceLinks to false")).guessed())
    }

    /// Relates a refused login to the passwords of both sides.
    pub(super) fn rejected_login(&self, output: &Output) -> Option<Problem> {
        output.about(Complaint::Login)?;
        let servers: Vec<_> =
            self.servers().into_iter().map(|server| self.pod.rules.open(server)).collect();
        let stale_server = || {
            servers.iter().find_map(|pod| {
                Some(
                    pod.containers()
                        .find_map(|container| container.stale())?
                        .below(pod.object.key()),
                )
            })
        };
        if let Some(problem) = self.stale().or_else(stale_server) {
            return Some(problem);
        }
        let mut all = self.environment().variables.values();
        let credentials =
            all.clone().filter(|variable| variable.is_credential() || variable.is_secret());
        let mut defects = credentials
            .filter_map(|variable| Some((variable, Defect::of(variable.value.as_ref()?)?)));
        if let Some((variable, defect)) = defects.find(|(_, defect)| *defect != Defect::Encoded) {
            return Some(self.defective(variable, &defect));
        }
        let (variable, own) = all.find_map(|variable| Some((variable, password(variable)?)))?;
        servers.iter().find_map(|server| {
            let container = server.containers().find(|container| !container.is_init)?;
            let theirs: Vec<_> = container.environment().variables.values().filter_map(password).collect();
            let pod = server.name();
            let (what, advice) = if theirs.contains(&own) {
                let what = format!("has the same password as pod {pod}, but a database keeps the one with which its volume was first set up");
                (what, "Change the password in the database, or return to the former one")
            } else {
                theirs.first()?;
                (format!("has another password than pod {pod}"), "Make both sides use one password")
            };
            Some(self.about_variable(Cause::WrongCredentials, variable, &what, advice))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_a_url_is_compared_and_not_the_url() {
        for (name, value, expected) in [
            ("DATABASE_URL", "postgres://shop:p@ss@db/shop", Some("p@ss")),
            ("POSTGRES_PASSWORD", "p@ss", Some("p@ss")),
            ("AUTH_URL", "http://login/", None),
            ("SECRET_KEY", "x", None),
        ] {
            let variable = Variable {
                name: name.into(),
                value: Some(value.into()),
                origin: Origin::Pod(String::new()),
                is_bulk: false,
                overrides: None,
            };
            assert_eq!(password(&variable), expected, "{name}");
        }
    }
}
