//! Compares the manual's references of `skiff.io` keys and of `/skiff/v1` with the source, in both directions.

use std::collections::BTreeSet;

use super::{assert_none, read, root, sources};

const DOMAIN: &str = "skiff.io/";
const ROUTES: &str = "/skiff/v1/";

#[test]
fn the_reference_of_annotations_has_exactly_the_keys_of_the_source() {
    let mut used = BTreeSet::new();
    for file in sources() {
        if file.name.starts_with("tests/") || file.name.starts_with("xtask/") {
            continue;
        }
        let code = file.production().lines().filter(|line| !line.trim_start().starts_with("//"));
        used.extend(code.flat_map(keys));
    }
    let documented = keys(&read(&root().join("docs/annotations.md")));
    // The annotations of an Ingress are in the gateway's tables, without their prefix.
    let gateway = read(&root().join("docs/ingress-annotations.md"));
    for names in table_rows(&gateway).filter_map(|row| row.into_iter().next()) {
        for name in names.split(", ") {
            used.remove(&format!("gateway.{DOMAIN}{name}"));
        }
    }
    assert_same(&used, &documented, "docs/annotations.md");
}

#[test]
fn the_reference_of_the_protocol_has_exactly_the_routes_and_callers_of_the_source() {
    let protocol = read(&root().join("lib/api/src/protocol.rs"));
    let rules = read(&root().join("control-plane/src/identity/auth/paths.rs"));
    let rules: String = rules.split_whitespace().collect();
    let mut served = BTreeSet::new();
    for (constant, path) in protocol.lines().filter_map(path_constant) {
        let marker = format!("\",protocol::{constant},");
        let rows: Vec<_> = rules.match_indices(&marker).collect();
        assert!(!rows.is_empty(), "nobody may call {path}");
        for (start, _) in rows {
            let (before, row) = rules.split_at(start);
            let method = before.rsplit('"').next().unwrap_or_default();
            let caller = caller(row.trim_start_matches(&marker));
            served.insert(format!("{method} {path} for {caller}"));
        }
    }
    let page = read(&root().join("docs/protocol.md"));
    let mut documented = BTreeSet::new();
    for row in table_rows(&page) {
        if let [methods, path, caller, ..] = row.as_slice()
            && path.starts_with('/')
        {
            let methods = methods.split(", ");
            documented.extend(methods.map(|method| format!("{method} {path} for {caller}")));
        }
    }
    assert_same(&served, &documented, "docs/protocol.md");
}

/// The keys in a text, such as `skiff.io/fenced` and `compose.skiff.io/project`.
fn keys(text: &str) -> BTreeSet<String> {
    let is_in_key = |c: char| c.is_ascii_alphanumeric() || "-./".contains(c);
    let words = text.split(|c| !is_in_key(c));
    let keys = words.filter_map(|word| {
        let (before, name) = word.split_once(DOMAIN)?;
        // A field's path and a JSON pointer end in a key. A sentence, and the removal of an annotation, add a character.
        let prefix = before.rsplit('/').next()?;
        let prefix = prefix.trim_start_matches("metadata.annotations.");
        let name = name.trim_end_matches(['.', '-']);
        (!name.is_empty()).then(|| format!("{prefix}{DOMAIN}{name}"))
    });
    keys.collect()
}

/// The name and the value of a constant that is a route's path.
fn path_constant(line: &str) -> Option<(&str, &str)> {
    let declaration = line.strip_prefix("pub const ")?.strip_suffix("\";")?;
    let (name, path) = declaration.split_once(": &str = \"")?;
    (path.starts_with(ROUTES) && path != ROUTES).then_some((name, path))
}

/// The reference's word for the `AllowedCallers` with which `code` starts.
fn caller(code: &str) -> String {
    let token = code.strip_prefix("JoinToken(Usage::");
    let name = token.unwrap_or(code).split([',', ')']).next();
    let name = name.unwrap_or_default().to_lowercase();
    match token {
        Some(_) => format!("{name} token"),
        None => name,
    }
}

/// The cells of each row of a page's tables, without backticks.
fn table_rows(page: &str) -> impl Iterator<Item = Vec<String>> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| "));
    rows.map(|row| row.split(" | ").map(|cell| cell.replace('`', "")).collect())
}

fn assert_same(source: &BTreeSet<String>, documented: &BTreeSet<String>, page: &str) {
    assert!(!source.is_empty(), "nothing was found in the source");
    let missing = source.difference(documented);
    let missing = missing.map(|name| format!("{page} lacks {name}"));
    let extra = documented.difference(source);
    let extra = extra.map(|name| format!("{page} has {name}, which the source lacks"));
    assert_none(missing.chain(extra));
}
