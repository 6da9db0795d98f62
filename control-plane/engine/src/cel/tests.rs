//! Tests of the language, its libraries and its limits.

use serde_json::json;

use super::*;

fn run(source: &str) -> Result<bool> {
    let strings =
        json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"});
    let schema = json!({"type": "object", "properties": {
        "n": {"type": "number"}, "x-y": {"type": "integer"}, "namespace": {"type": "string"}, "absent": {"type": "string"},
        "wait": {"type": "string", "format": "duration"}, "day": {"type": "string", "format": "date"},
        "raw": {"type": "string", "format": "byte"}, "port": {"x-kubernetes-int-or-string": true},
        "set": strings, "long": {"type": "string"},
        "map": {"type": "object", "additionalProperties": {"type": "integer"}}}});
    let value = json!({"n": 2, "x-y": 1, "namespace": "a", "wait": "90s", "day": "2026-03-01", "raw": "aGk=",
        "port": "http", "set": ["a", "b"], "map": {"a": 1, "b": 2}, "long": "a".repeat(100_000)});
    let of = Type::of_schema(&schema, false);
    let declared =
        Declarations { inputs: &[("self", of.clone())], variables: &[], has_patch_types: false };
    let result = metered(|budget| {
        let program = Program::compile(source, declared, &Type::Bool, budget)?;
        Evaluator::new(&[Val::typed(&value, &of, budget)?], &[], budget).is_true(&program)
    });
    result.unwrap()
}

const TRUE: &str = include_str!("true.txt");

#[test]
fn expressions_have_the_values_that_kubernetes_gives_them() {
    for source in TRUE.lines() {
        assert_eq!(run(source), Ok(true), "{source}");
        assert_eq!(run(&format!("!({source})")), Ok(false), "{source}");
    }
}

#[test]
fn errors_name_their_cause() {
    for (source, words) in [
        ("self.n >", "<input>:1:9"),
        ("self.typo == 1", "undefined field 'typo'"),
        ("true || self.set.all(x, x.nope())", "undeclared reference to 'nope'"),
        ("Object{} == Object{}", "undeclared reference to 'Object'"),
        ("other == 1", "undeclared reference to 'other'"),
        ("self.n == 'a'", "no matching overload for '_==_'"),
        ("self.n", "must evaluate to bool"),
        ("true || ''.matches('(')", "invalid regular expression"),
        ("true || duration('1d') > self.wait", "invalid duration"),
        ("self.absent == ''", "no such key: absent"),
        ("[1][1] == 1", "out of bounds"),
        ("9223372036854775807 + 1 > 0", "overflow"),
        ("[0, 1].all(x, 1 / x == 1)", "division by zero"),
        ("self.port > 1", "no such overload"),
        ("'ä'.substring(2) == ''", "out of range"),
        ("[0.0 / 0.0, 1.0].sort() == []", "no such overload"),
    ] {
        let why = run(source).unwrap_err().to_string();
        assert!(why.contains(words), "{source}: {why}");
    }
}

#[test]
fn expensive_expressions_end_at_the_budget() {
    let repeated =
        |body: &str| format!("lists.range(3000).all(a, lists.range(3000).all(b, {body}))");
    let shared = format!("[1]{}", ".map(x, [x, x, x])".repeat(25));
    for source in [
        repeated("true"),
        repeated("self.absent == ''"),
        repeated("!self.long.contains('b')"),
        repeated("''.matches(string(b) + '|')"),
        "lists.range(9223372036854775807) == []".into(),
        "lists.range(50000).distinct() == []".into(),
        "self.long.replace('', self.long) == ''".into(),
        "self.long.split('').join(self.long) == ''".into(),
        "self.long.matches('(a?){900}b')".into(),
        "self.long.findAll('a.*b|a') == []".into(),
        format!("''.matches(r'(?i){}')", r"\p{Any}".repeat(100)),
        format!("['a']{} == []", ".map(x, x + x)".repeat(50)),
        format!("{shared} == {shared}"),
        format!("{shared}.flatten(99) == []"),
        format!("'%s'.format([{shared}]) == ''"),
    ] {
        assert_eq!(run(&format!("{source} || true")), Err(Error::OverBudget), "{source}");
    }
}

#[test]
fn no_nesting_overflows_the_stack() {
    let shapes = [
        ("(", ")"),
        ("[", "]"),
        ("dyn(", ")"),
        ("!-", ""),
        ("true?1:", ""),
        ("", "+1"),
        ("", ".a"),
        ("", "[0]"),
        ("", ".trim()"),
        ("", " in[]"),
        ("", "+r'\\'"),
        ("", "//'\n+1"),
        ("", ".map(x,[x])"),
        ("[1].all(x,", ")"),
    ];
    for (before, after) in shapes {
        let nested =
            |count| run(&format!("{}dyn([1]){} == 0", before.repeat(count), after.repeat(count)));
        for count in [29, 110, 235] {
            assert_ne!(nested(count), Ok(true));
        }
        let why = nested(8000).unwrap_err().to_string();
        assert!(why.contains("nests more than"), "{before}{after}: {why}");
    }
}

#[test]
fn damaged_expressions_do_not_panic() {
    let mut refused = 0;
    for source in TRUE.lines() {
        for ((offset, _), insert) in
            source.char_indices().zip(["ä", "'", "\\", "-", "99999999999", "(", "."].iter().cycle())
        {
            let (start, end) = source.split_at(offset);
            refused += usize::from(run(&[start, insert, end].concat()).is_err());
        }
    }
    assert!(refused > 1000, "{refused}");
}
