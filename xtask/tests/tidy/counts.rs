//! Counts the constructs that the compiler cannot check, so that their numbers only fall, and checks the string paths
//! that remain against Kubernetes' schema.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_none, read, root, sources};

/// JSON pointers and indexes by a string, such as `"/spec/nodeName"` and `pod["spec"]`. Use `skiff_objects`.
const STRING_PATHS: usize = 1133;
/// Those that name a part of an object.
const ROOTED_STRING_PATHS: usize = 693;
/// Searches in an object's text. They may skip work, and must decide nothing.
const SUBSTRING_SEARCHES: usize = 49;
/// `Result<_, String>`. Define an error type.
const STRING_ERRORS: usize = 242;
/// `io::Error::other`, whose cause is only text.
const OTHER_ERRORS: usize = 263;

const ROOTS: [&str; 9] =
    ["metadata", "spec", "status", "data", "stringData", "type", "kind", "apiVersion", "items"];

/// The beginnings of paths that look like those of an object, and lead into a list, a review, a backup's schedule or the
/// metrics' view of a container.
const FOREIGN_PATHS: [&str; 10] = [
    "/metadata/continue",
    "/status/userInfo",
    "/status/lastRun",
    "/status/lastComplete",
    "/status/lastState",
    "/spec/init",
    "/status/containerID",
    "/status/image",
    "/status/restartCount",
    "/status/state",
];

#[test]
fn what_the_compiler_cannot_check_only_becomes_rarer() {
    let code = production_code();
    let fields = Schema::read().field_names();
    let is_field = |name: &&str| fields.contains(*name);
    let starts = || pointers(&code).filter_map(|pointer| pointer.split('/').nth(1));
    let counts = [
        ("STRING_PATHS", STRING_PATHS, starts().chain(indexes(&code)).filter(is_field).count()),
        (
            "ROOTED_STRING_PATHS",
            ROOTED_STRING_PATHS,
            starts().filter(|name| ROOTS.contains(name)).count() + code.matches("[\"").count()
                - lists(&code),
        ),
        (
            "SUBSTRING_SEARCHES",
            SUBSTRING_SEARCHES,
            code.matches("may_contain(").count() + code.matches(".parse_if").count(),
        ),
        ("STRING_ERRORS", STRING_ERRORS, string_errors(&code)),
        ("OTHER_ERRORS", OTHER_ERRORS, code.matches("Error::other").count()),
    ];
    let differing = counts.into_iter().filter(|(_, known, found)| known != found);
    assert_none(differing.map(|(name, known, found)| {
        if found > known {
            format!("{name}: {found}, at most {known}")
        } else {
            format!("lower {name} to {found}")
        }
    }));
}

#[test]
fn every_path_into_an_object_is_in_the_schema() {
    let code = production_code();
    let schema = Schema::read();
    let is_rooted = |pointer: &&str| {
        ["/metadata/", "/spec/", "/status/"].iter().any(|root| pointer.starts_with(root))
    };
    let rooted = pointers(&code).filter(is_rooted);
    let own =
        rooted.filter(|pointer| !FOREIGN_PATHS.iter().any(|foreign| pointer.starts_with(foreign)));
    assert_none(own.filter(|pointer| !schema.has(pointer)).map(str::to_owned));
}

/// The lines of the product's crates, without tests and comments.
fn production_code() -> String {
    let files = sources();
    let product = files
        .iter()
        .filter(|file| !file.name.starts_with("tests/") && !file.name.starts_with("xtask/"));
    let lines = product.flat_map(|file| file.production().lines());
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// The string literals that start with a slash.
fn pointers(code: &str) -> impl Iterator<Item = &str> {
    code.match_indices("\"/").filter_map(|(start, _)| code[start + 1..].split('"').next())
}

/// Whether the bracket that follows `before` is an index, and does not start a list.
fn is_indexed(before: &str) -> bool {
    before.ends_with(|last: char| last.is_alphanumeric() || "_)]?".contains(last))
}

/// The first name of each chain such as `["a"]["b"]`.
fn indexes(code: &str) -> impl Iterator<Item = &str> {
    let chains = code
        .match_indices("[\"")
        .filter(|(start, _)| is_indexed(&code[..*start]) && !code[..*start].ends_with("\"]"));
    chains.filter_map(|(start, _)| code[start + 2..].split('"').next())
}

fn lists(code: &str) -> usize {
    code.match_indices("[\"").filter(|(start, _)| !is_indexed(&code[..*start])).count()
}

fn string_errors(code: &str) -> usize {
    let is_string_error = |arguments: &&str| {
        let mut depth = 1;
        let end = arguments.find(|next| {
            depth += i32::from(next == '<') - i32::from(next == '>');
            depth == 0
        });
        end.is_some_and(|end| arguments[..end].ends_with(", String"))
    };
    let results = code.match_indices("Result<").map(|(start, name)| &code[start + name.len()..]);
    results.filter(is_string_error).count()
}

/// The fields of each type, with their types.
struct Schema(BTreeMap<String, BTreeMap<String, String>>);

impl Schema {
    fn read() -> Self {
        let mut types = BTreeMap::<String, BTreeMap<_, _>>::new();
        let mut current = String::new();
        for line in read(&root().join("lib/api/schema.txt")).lines() {
            let mut words = line.split_whitespace().map(str::to_owned);
            let name = words.next().unwrap_or_default();
            if line.starts_with(' ') {
                types
                    .entry(current.clone())
                    .or_default()
                    .insert(name, words.next().unwrap_or_default());
            } else {
                current = name;
            }
        }
        Self(types)
    }

    fn field_names(&self) -> BTreeSet<String> {
        self.0.values().flat_map(|fields| fields.keys().cloned()).collect()
    }

    /// Whether any type has the path. It ends where a placeholder or a user's key begins.
    fn has(&self, pointer: &str) -> bool {
        let fixed =
            pointer.split('/').skip(1).take_while(|step| !step.is_empty() && !step.contains('{'));
        let steps: Vec<_> = fixed.into_iter().collect();
        self.0.keys().any(|name| self.leads(name, &steps))
    }

    fn leads(&self, of: &str, steps: &[&str]) -> bool {
        let Some((first, rest)) = steps.split_first() else {
            return true;
        };
        if let Some(item) = of.strip_prefix('[') {
            return first.parse::<usize>().is_ok() && self.leads(item.trim_end_matches(']'), rest);
        }
        let field = self.0.get(of).and_then(|fields| fields.get(*first));
        of.starts_with('{') || field.is_some_and(|field| self.leads(field, rest))
    }
}
