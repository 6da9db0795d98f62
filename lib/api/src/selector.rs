//! Label and field selectors: parsing from query parameters and `LabelSelector` objects, and matching.

use std::fmt;

use serde_json::Value;

use crate::json;
use crate::labels::Labels;

/// A selector cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unable to parse requirement: {0}")]
pub struct SelectorError(pub String);

/// A list of label requirements that must all hold. An empty selector matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelSelector(Vec<Requirement>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    operator: Operator,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Operator {
    In(Vec<String>),
    NotIn(Vec<String>),
    Exists,
    Absent,
    Greater(i64),
    Less(i64),
}

impl LabelSelector {
    /// Parses the query syntax: `app=web,tier!=db,env in (a,b),!legacy,track,shard>2`.
    ///
    /// # Errors
    /// [`SelectorError`] naming the invalid requirement.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        split_outside_parentheses(text)
            .into_iter()
            .map(str::trim)
            .map(Requirement::parse)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Parses a `metav1.LabelSelector`: `matchLabels` and `matchExpressions`.
    ///
    /// # Errors
    /// [`SelectorError`] for an unknown operator or a label value that is not a string.
    pub fn from_json(selector: &Value) -> Result<Self, SelectorError> {
        let labels = selector["matchLabels"].as_object().into_iter().flatten();
        let equals = labels.map(|(key, value)| {
            let value = value
                .as_str()
                .ok_or_else(|| SelectorError(format!("{key}: value is not a string")))?;
            Ok(Requirement { key: key.clone(), operator: Operator::In(vec![value.to_owned()]) })
        });
        let expressions = json::items(selector, "/matchExpressions").iter();
        equals.chain(expressions.map(Requirement::from_json)).collect::<Result<_, _>>().map(Self)
    }

    /// Whether `labels` satisfy all requirements.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.iter().all(|requirement| requirement.matches(labels))
    }

    /// Whether the selector has no requirements and so matches everything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Requirement {
    fn parse(part: &str) -> Result<Self, SelectorError> {
        let single = |value: &str| vec![value.trim().to_owned()];
        let (key, operator) = if let Some((key, values)) = set_form(part, "notin") {
            (key, Operator::NotIn(values))
        } else if let Some((key, values)) = set_form(part, "in") {
            (key, Operator::In(values))
        } else if let Some((key, bound)) = comparison(part, '>') {
            (key, Operator::Greater(bound))
        } else if let Some((key, bound)) = comparison(part, '<') {
            (key, Operator::Less(bound))
        } else if let Some((key, value)) = part.split_once("!=") {
            (key, Operator::NotIn(single(value)))
        } else if let Some((key, value)) = part.split_once("==").or_else(|| part.split_once('=')) {
            (key, Operator::In(single(value)))
        } else if let Some(key) = part.strip_prefix('!') {
            (key, Operator::Absent)
        } else {
            (part, Operator::Exists)
        };
        Self::checked(key, operator).ok_or_else(|| SelectorError(format!("{part:?}")))
    }

    fn checked(key: &str, operator: Operator) -> Option<Self> {
        let key = key.trim();
        let plain = |text: &str| {
            text.bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'/'))
        };
        let values_plain = match &operator {
            Operator::In(values) | Operator::NotIn(values) => values.iter().all(|v| plain(v)),
            Operator::Exists | Operator::Absent | Operator::Greater(_) | Operator::Less(_) => true,
        };
        (!key.is_empty() && plain(key) && values_plain)
            .then(|| Self { key: key.to_owned(), operator })
    }

    fn from_json(expression: &Value) -> Result<Self, SelectorError> {
        let key = json::text(expression, "/key").to_owned();
        let values = json::texts(expression, "/values").map(str::to_owned).collect();
        let operator = match json::text(expression, "/operator") {
            "In" => Operator::In(values),
            "NotIn" => Operator::NotIn(values),
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::Absent,
            other => {
                return Err(SelectorError(format!(
                    "{other:?} is not a valid label selector operator"
                )));
            }
        };
        Ok(Self { key, operator })
    }

    fn matches(&self, labels: &Labels) -> bool {
        let found = labels.get(&self.key);
        let listed = |values: &[String]| found.is_some_and(|v| values.iter().any(|w| w == v));
        let number = || found?.parse::<i64>().ok();
        match &self.operator {
            Operator::Greater(bound) => number().is_some_and(|number| number > *bound),
            Operator::Less(bound) => number().is_some_and(|number| number < *bound),
            Operator::In(values) => listed(values),
            Operator::NotIn(values) => !listed(values),
            Operator::Exists => found.is_some(),
            Operator::Absent => found.is_none(),
        }
    }
}

/// Formats the selector in the query syntax that [`LabelSelector::parse`] accepts.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Requirement { key, operator }) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            match operator {
                Operator::In(values) if values.len() == 1 => {
                    write!(f, "{comma}{key}={}", values.concat())?;
                }
                Operator::In(values) => write!(f, "{comma}{key} in ({})", values.join(","))?,
                Operator::NotIn(values) => write!(f, "{comma}{key} notin ({})", values.join(","))?,
                Operator::Exists => write!(f, "{comma}{key}")?,
                Operator::Absent => write!(f, "{comma}!{key}")?,
                Operator::Greater(bound) => write!(f, "{comma}{key}>{bound}")?,
                Operator::Less(bound) => write!(f, "{comma}{key}<{bound}")?,
            }
        }
        Ok(())
    }
}

/// Parses `key>2` or `key<2`. The bound is a label value, so it has no sign.
fn comparison(part: &str, operator: char) -> Option<(&str, i64)> {
    let (key, bound) = part.split_once(operator)?;
    let bound = Some(bound.trim()).filter(|bound| !bound.starts_with(['+', '-']))?;
    Some((key, bound.parse().ok()?))
}

fn set_form<'a>(part: &'a str, word: &str) -> Option<(&'a str, Vec<String>)> {
    let (key, rest) = part.split_once(char::is_whitespace)?;
    let list = rest.trim_start().strip_prefix(word)?;
    let list = list.trim().strip_prefix('(')?.strip_suffix(')')?;
    let values = list.split(',').map(|value| value.trim().to_owned());
    Some((key, values.collect()))
}

fn split_outside_parentheses(text: &str) -> Vec<&str> {
    let mut depth = 0i32;
    text.split(|c: char| {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        c == ',' && depth <= 0
    })
    .collect()
}

/// A list of `path=value` and `path!=value` requirements on an object's fields that must all hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSelector(Vec<FieldRequirement>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct FieldRequirement {
    path: String,
    value: String,
    equal: bool,
}

impl FieldSelector {
    /// Parses the query syntax, in which `\,`, `\=` and `\\` are escapes.
    ///
    /// # Errors
    /// [`SelectorError`] naming the invalid requirement.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        split_unescaped(text)
            .into_iter()
            .filter(|part| !part.is_empty())
            .map(|part| {
                let (path, value, equal) = if let Some((path, value)) = part.split_once("!=") {
                    (path, value, false)
                } else if let Some((path, value)) =
                    part.split_once("==").or_else(|| part.split_once('='))
                {
                    (path, value, true)
                } else {
                    let what = format!("invalid selector: {part:?}; can't understand it");
                    return Err(SelectorError(what));
                };
                Ok(FieldRequirement { path: path.to_owned(), value: unescape(value), equal })
            })
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// The value that the selector requires `path` to equal, if any.
    #[must_use]
    pub fn exact(&self, path: &str) -> Option<&str> {
        self.0.iter().find(|r| r.equal && r.path == path).map(|r| r.value.as_str())
    }

    /// Returns the selector with each path mapped through `name`.
    #[must_use]
    pub fn renamed(mut self, name: impl Fn(&str) -> String) -> Self {
        self.0.iter_mut().for_each(|requirement| requirement.path = name(&requirement.path));
        self
    }

    /// The field paths that the selector uses.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|requirement| requirement.path.as_str())
    }

    /// Whether all requirements hold. `field` looks up the value of a path, and returns `""` for a missing field.
    pub fn matches(&self, mut field: impl FnMut(&str) -> String) -> bool {
        self.0.iter().all(|r| (field(&r.path) == r.value) == r.equal)
    }

    /// Whether the selector has no requirements and so matches everything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn split_unescaped(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut escaped = false;
    for c in text.chars() {
        if c == ',' && !escaped {
            parts.push(String::new());
        } else if let Some(last) = parts.last_mut() {
            last.push(c);
        }
        escaped = c == '\\' && !escaped;
    }
    parts
}

fn unescape(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        out.push(match c {
            '\\' => chars.next().unwrap_or('\\'),
            _ => c,
        });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use skiff_damage::Cases;

    #[test]
    fn label_selectors_match_as_kubernetes_says() {
        let labels: Labels = [("app", "web"), ("tier", "front"), ("n", "10")].into_iter().collect();
        let cases = [
            ("n>2,n < 11", true),
            ("n>10", false),
            ("app<1", false),
            ("missing<1", false),
            ("app in(web)", true),
            ("", true),
            ("app=web", true),
            ("app==web,tier!=back", true),
            ("app in (api, web)", true),
            ("app notin (api,web)", false),
            ("missing notin (x)", true),
            ("tier", true),
            ("!tier", false),
            ("!missing", true),
            ("missing", false),
        ];
        for (text, expected) in cases {
            let selector = LabelSelector::parse(text).unwrap();
            assert_eq!(selector.matches(&labels), expected, "{text}");
            assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector), "{text}");
        }
        for wrong in ["=web", "app=a b", "app in web", "a=b=c", "a,", ",a", "n>x", "n>-1", "n>=1"] {
            assert!(LabelSelector::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn selector_objects_are_read() {
        let labels: Labels = [("app", "web")].into_iter().collect();
        let selector = json!({"matchLabels": {"app": "web"},
            "matchExpressions": [{"key": "old", "operator": "DoesNotExist"}]});
        assert!(LabelSelector::from_json(&selector).unwrap().matches(&labels));
        let unknown = json!({"matchExpressions": [{"key": "a", "operator": "Near"}]});
        assert!(LabelSelector::from_json(&unknown).is_err());
    }

    #[test]
    fn field_selectors_are_read_and_matched() {
        let selector = FieldSelector::parse(r"metadata.name=a\,b,status.phase!=Failed").unwrap();
        assert_eq!(selector.exact("metadata.name"), Some("a,b"));
        let field = |path: &str| {
            if path == "metadata.name" { "a,b".into() } else { String::new() }
        };
        assert!(selector.matches(field));
        assert!(FieldSelector::parse("phase").is_err());
    }

    #[test]
    fn a_damaged_label_selector_is_rejected_or_survives_formatting() {
        let valid = "app=web,a.io/tier!=db,env in (a, b),v notin (1,2),!legacy,track==x,canary";
        let cases = Cases { count: 1000, deep_percent: 20 };
        cases.text(valid, |damaged| {
            let Ok(selector) = LabelSelector::parse(damaged) else {
                return false;
            };
            // Dropping a part of the text would select more objects than the user intended.
            // Formatting may add or drop the words `in` and `notin`.
            let letters = |text: &str| {
                text.replace(|c: char| !c.is_alphanumeric() || "notin".contains(c), "")
            };
            let formatted = selector.to_string();
            assert_eq!(letters(&formatted), letters(damaged));
            assert_eq!(LabelSelector::parse(&formatted), Ok(selector));
            true
        });
    }

    #[test]
    fn a_damaged_field_selector_is_rejected_or_survives_formatting() {
        let valid = r"metadata.name=a\,b\\,status.phase!=Failed,spec.nodeName==n\=1,type=";
        let format = |FieldRequirement { path, value, equal }: &FieldRequirement| {
            let value = value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
            format!("{path}{}{value}", if *equal { "==" } else { "!=" })
        };
        let cases = Cases { count: 1000, deep_percent: 40 };
        cases.text(valid, |damaged| {
            let Ok(selector) = FieldSelector::parse(damaged) else {
                return false;
            };
            let letters = |text: &str| text.replace(['\\', ',', '='], "");
            let formatted = selector.0.iter().map(format).collect::<Vec<_>>().join(",");
            assert_eq!(letters(&formatted), letters(damaged));
            assert_eq!(FieldSelector::parse(&formatted), Ok(selector));
            true
        });
    }
}
