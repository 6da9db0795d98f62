//! The commonly used subset of kubectl's JSONPath: fields, `[0]`, `[-1:]`, `[*]`, `.*`, `..`, `['a.b']`,
//! `[?(@.type=="Ready")]`, `{range …}{end}` and string literals. Other syntax is rejected with an error that names it.

mod parse;

use serde_json::Value;

/// A JSONPath expression is invalid or uses unsupported syntax.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("jsonpath {text:?}: {why}")]
pub struct PathError {
    /// The expression.
    pub text: String,
    /// The reason for the rejection.
    pub why: String,
}

/// A JSONPath template: literal text mixed with paths in braces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Path(Path),
    Range(Path, Vec<Part>),
}

/// A JSONPath expression: a sequence of steps that selects values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(Vec<PathSegment>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum PathSegment {
    Field(String),
    Index(i64),
    /// A half-open index range; negative indexes count from the end.
    Slice(isize, isize),
    All,
    /// Recursive descent: the value and all below it that have children, parents first.
    Descend,
    Where {
        path: Path,
        equal: bool,
        wanted: Value,
    },
    Has(Path),
}

impl Template {
    /// Parses a template. As in kubectl, the braces around a single path are optional.
    ///
    /// # Errors
    /// [`PathError`] if the syntax is invalid or unsupported.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        parse::template(text).map(Self)
    }

    /// Renders the template for `value`. Missing fields produce no output.
    #[must_use]
    pub fn render(&self, value: &Value) -> String {
        let mut out = String::new();
        render(&self.0, value, &mut out);
        out
    }
}

impl Path {
    /// Parses a single path: `{.status.phase}` or `.status.phase`.
    ///
    /// # Errors
    /// [`PathError`] if the syntax is invalid or unsupported.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        match parse::template(text)?.as_slice() {
            [Part::Path(path)] => Ok(path.clone()),
            _ => Err(PathError { text: text.to_owned(), why: "expected a single path".to_owned() }),
        }
    }

    /// Like [`Path::parse`], but the leading dot is optional: `metadata.name`.
    ///
    /// # Errors
    /// Same as [`Path::parse`].
    pub fn parse_relaxed(text: &str) -> Result<Self, PathError> {
        let bare = text.trim_start_matches('{').trim_end_matches('}');
        if bare.starts_with(['.', '[', '$', '@']) {
            Self::parse(text)
        } else {
            Self::parse(&format!(".{bare}"))
        }
    }

    /// Like [`Path::parse`], for a path that a server evaluates. Refuses recursive descent, because each `..` multiplies
    /// the work by the depth of the object.
    ///
    /// # Errors
    /// Same as [`Path::parse`].
    pub fn parse_untrusted(text: &str) -> Result<Self, PathError> {
        let path = Self::parse(text)?;
        if path.descends() {
            return Err(PathError {
                text: text.to_owned(),
                why: "recursive descent (..) is not supported here".to_owned(),
            });
        }
        Ok(path)
    }

    fn descends(&self) -> bool {
        self.0.iter().any(|step| match step {
            PathSegment::Descend => true,
            PathSegment::Where { path, .. } | PathSegment::Has(path) => path.descends(),
            PathSegment::Field(_)
            | PathSegment::Index(_)
            | PathSegment::Slice(..)
            | PathSegment::All => false,
        })
    }

    /// The values that the path selects.
    #[must_use]
    pub fn find<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let mut found = vec![value];
        for step in &self.0 {
            found = found.into_iter().flat_map(|value| step.select(value)).collect();
        }
        found
    }
}

impl PathSegment {
    fn select<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        match self {
            Self::Field(name) => value.get(name).into_iter().collect(),
            Self::Index(index) => {
                let items = value.as_array().map_or(&[][..], Vec::as_slice);
                let at = match usize::try_from(*index) {
                    Ok(at) => Some(at),
                    Err(_) => usize::try_from(index.unsigned_abs())
                        .ok()
                        .and_then(|back| items.len().checked_sub(back)),
                };
                at.and_then(|at| items.get(at)).into_iter().collect()
            }
            Self::Slice(from, to) => {
                let items = value.as_array().map_or(&[][..], Vec::as_slice);
                let resolve_index = |index: isize| {
                    usize::try_from(index).unwrap_or(items.len().saturating_add_signed(index))
                };
                items.iter().take(resolve_index(*to)).skip(resolve_index(*from)).collect()
            }
            Self::All => children(value),
            Self::Descend => parents(value),
            Self::Where { path, equal, wanted } => {
                let has_match =
                    |item: &Value| path.find(item).iter().any(|found| loosely_equal(found, wanted));
                children(value).into_iter().filter(|item| has_match(item) == *equal).collect()
            }
            Self::Has(path) => {
                children(value).into_iter().filter(|item| !path.find(item).is_empty()).collect()
            }
        }
    }
}

fn children(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(map) => map.values().collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

/// The values in a tree that have children, in document order.
fn parents(root: &Value) -> Vec<&Value> {
    let mut found = Vec::new();
    let mut pending = vec![root];
    while let Some(value) = pending.pop() {
        let below = children(value);
        if !below.is_empty() {
            found.push(value);
        }
        pending.extend(below.into_iter().rev());
    }
    found
}

/// Compares loosely: a number equals its string form, because users write both `@.port=="80"` and `@.port==80`.
fn loosely_equal(found: &Value, wanted: &Value) -> bool {
    found == wanted || shown(found) == shown(wanted)
}

fn render(parts: &[Part], value: &Value, out: &mut String) {
    for part in parts {
        match part {
            Part::Text(text) => out.push_str(text),
            Part::Path(path) => {
                let found: Vec<String> = path.find(value).into_iter().map(shown).collect();
                out.push_str(&found.join(" "));
            }
            Part::Range(path, inner) => {
                for item in path.find(value) {
                    render(inner, item, out);
                }
            }
        }
    }
}

/// Formats a value for output: strings without quotes, null as nothing, anything else as JSON.
#[must_use]
pub fn shown(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.to_owned(),
        None if value.is_null() => String::new(),
        None => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_damage::Cases;

    use super::*;

    fn rendered(template: &str) -> String {
        let value = json!({
            "metadata": {"name": "web", "labels": {"a.b/c": "x"}},
            "items": [{"n": 1, "t": ["p", "q"]}, {"n": 2, "t": []}],
            "status": {"conditions": [{"type": "Ready", "status": "True"},
                {"type": "Old", "status": "False"}]},
        });
        match Template::parse(template) {
            Ok(template) => template.render(&value),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn templates_are_filled_in() {
        let cases = [
            ("{.metadata.name}", "web"),
            (".metadata.name", "web"),
            ("{$.metadata.name}", "web"),
            ("name: {.metadata.name}!", "name: web!"),
            ("{.items[*].n}", "1 2"),
            ("{.items[-1:].n} {.items[:1].n} {.items[].n}", "2 1 1"),
            ("{.items[0].n} {.items[-1].n}", "1 2"),
            ("{.items[7].n}{.no.such}", ""),
            ("{.items[0]}", r#"{"n":1,"t":["p","q"]}"#),
            ("{.items[*].t[*]}", "p q"),
            ("{.metadata.labels.a\\.b/c}", "x"),
            ("{.metadata.labels['a.b/c']}", "x"),
            ("{range .items[*]}{.n}{\"\\n\"}{end}", "1\n2\n"),
            ("{.status.conditions[?(@.type==\"Ready\")].status}", "True"),
            ("{.status.conditions[?(@.type!='Ready')].status}", "False"),
            ("{.items[?(@.n==2)].n}", "2"),
            ("{.status.conditions[*]['type']}", "Ready Old"),
            ("{..name}", "web"),
            ("..n", "1 2"),
            ("{$..t[0]}", "p"),
            ("{.status..status}", "True False"),
            ("{..metadata..a\\.b/c}", "x"),
            ("{..['type']}", "Ready Old"),
            ("{..conditions[?(@.type==\"Old\")].status}", "False"),
            ("{.items[0]..}", r#"{"n":1,"t":["p","q"]} ["p","q"]"#),
            ("{range ..n}{@},{end}", "1,2,"),
        ];
        for (template, expected) in cases {
            assert_eq!(rendered(template), expected, "{template}");
        }
    }

    #[test]
    fn unsupported_syntax_is_refused_by_name() {
        let cases = [
            ("{....name}", "jsonpath \"{....name}\": recursive descent (..) is repeated"),
            ("{.items[0,1]}", "jsonpath \"{.items[0,1]}\": [0,1] is not supported"),
            (
                "{.items[?(@.n>1)]}",
                "jsonpath \"{.items[?(@.n>1)]}\": filters support only == and !=",
            ),
            ("{.a", "jsonpath \"{.a\": unclosed brace"),
            ("{range .items[*]}", "jsonpath \"{range .items[*]}\": {range} without {end}"),
            ("{end}", "jsonpath \"{end}\": {end} without {range}"),
        ];
        for (template, expected) in cases {
            assert_eq!(rendered(template), expected);
        }
    }

    #[test]
    fn an_untrusted_path_may_not_descend() {
        for text in ["..a", ".a[?(@..b)]", ".a[?(@..b==1)]"] {
            assert!(Path::parse(text).is_ok(), "{text}");
            assert!(Path::parse_untrusted(text).is_err(), "{text}");
        }
        assert!(Path::parse_untrusted(".a['..']").is_ok());
    }

    #[test]
    fn a_damaged_template_is_rejected_or_can_be_embedded_in_another() {
        let templates = [
            r#"{range .items[*]}{.n}{"}\n"}{.t[-1:]}{end}{.items[1].n} {.items[0:1].t[-2]}"#,
            r#"{.status.conditions[?(@.type=="Ready")].status} {.items[?(@.n!=2)].t}"#,
            r"name: {$.metadata.labels['a.b/c']}{.metadata.labels.a\.b/c}{.items[?(@.t)].*}{..t}",
        ];
        let cases = Cases { count: 400, deep_percent: 20 };
        for valid in templates {
            assert!(Template::parse(valid).is_ok(), "{valid}");
            cases.text(valid, |damaged| {
                if let Err(error) = Template::parse(damaged) {
                    assert_eq!(error.text, damaged);
                    return false;
                }
                // Without a brace, the text is a single path.
                if damaged.contains('{') {
                    assert_eq!(
                        rendered(&format!("{{range @}}{damaged}{{end}}{{.metadata.name}}")),
                        rendered(damaged) + "web"
                    );
                }
                true
            });
        }
    }

    #[test]
    fn deeply_nested_ranges_do_not_overflow_the_stack() {
        let nested = |depth| "{range @}".repeat(depth) + "x" + &"{end}".repeat(depth);
        assert_eq!(rendered(&nested(32)), "x");
        let error = Path::parse(&nested(100_000)).unwrap_err();
        assert_eq!(error.why, "{range} is nested too deeply");
    }
}
