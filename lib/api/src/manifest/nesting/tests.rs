use proptest::prelude::*;
use serde::Deserialize as _;

use super::*;

#[test]
fn only_expensive_nesting_is_refused() {
    let deep = "[".repeat(DEPTH_MAX + 1);
    let many = |text: &str| format!("a: {}", text.repeat(200));
    let tags = "%TAG !a! b\n";
    let cases = [
        ("nested too deeply", format!("a: {deep}"), false),
        ("with keys between", many("{b: "), false),
        ("without brackets", "- ".repeat(200), false),
        ("closed in texts only", many("[']', "), false),
        ("closed in comments only", many("[# ]\n"), false),
        ("behind a text", format!("a: |\n  it's\nb: {deep}"), false),
        ("as deep as can be", format!("a: {}", &deep[1..]), true),
        ("beside each other", format!("a: [{}]", "[], ".repeat(500)), true),
        ("in quotes", format!("a: \"{deep}\""), true),
        ("in a comment", format!("a: b # {deep}"), true),
        ("in a block", format!("a: |\n  it's\n  {deep}\nb: c"), true),
        ("within a word", format!("a: b{deep}"), true),
        ("in the next line", format!("a: b\n  {deep}"), true),
        ("many directives", format!("{}--- a", tags.repeat(17)), false),
        ("not directives", many(&format!("|\n  {tags}")), true),
    ];
    for (name, text, fine) in cases {
        assert_eq!(check_cost(text.as_bytes()).is_ok(), fine, "{name}");
    }
    let named = check_cost(format!("a:\n  b: {deep}").as_bytes());
    assert_eq!(named, Err(Costly::Nested { line: 2 }));
}

/// YAML fragments that affect token boundaries, for generating random documents.
const WORDS: [&str; 48] = [
    "a",
    "b: ",
    "- ",
    "? ",
    ": ",
    ":",
    " ",
    "  ",
    "\t",
    "\n",
    "\n ",
    "\n    ",
    "\n- ",
    "\na: ",
    "[",
    "]",
    "{",
    "}",
    ", ",
    ",",
    "'",
    "\"",
    "''",
    "\\",
    "\\\"",
    "# x",
    "#",
    "|\n",
    "|-\n ",
    ">\n  ",
    "|2\n",
    "|",
    "&a ",
    "!t ",
    "!<x[> ",
    "!",
    "%",
    "%TAG ! b\n",
    "\n---\n",
    "\n...\n",
    "é",
    "\u{2028}",
    "\r\n",
    "\r",
    "x y",
    "-",
    "'x' : ",
    "\u{feff}",
];

/// Whether the YAML parser accepts the nesting depth of `text`. Returns `None` if the parser fails with another error
/// first.
fn is_parsed(text: &str) -> Option<bool> {
    for document in serde_yaml::Deserializer::from_str(text) {
        if let Err(error) = serde_yaml::Value::deserialize(document) {
            let too_deep = error.to_string().contains("recursion limit");
            return too_deep.then_some(false);
        }
    }
    Some(true)
}

fn words(most: usize) -> impl Strategy<Value = String> {
    let word = proptest::sample::select(&WORDS[..]);
    proptest::collection::vec(word, 0..most).prop_map(|words| words.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// In any surrounding text, the depth check counts a bracket if the YAML parser does.
    #[test]
    fn brackets_are_seen_as_the_parser_sees_them(
        before in words(14),
        opening in proptest::sample::select(&["[", "{", "[? ", "{a: ", "[']', ", "[# ]\n"][..]),
        behind in words(5),
    ) {
        let text = format!("{before}{}{behind}", opening.repeat(DEPTH_MAX + 7));
        if let Some(parsed) = is_parsed(&text) {
            prop_assert_eq!(check_cost(text.as_bytes()).is_ok(), parsed, "{:?}", text);
        }
    }
}
