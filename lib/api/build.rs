//! Compiles `schema.txt` into Rust constants, so that nothing is parsed at startup.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

/// The generated code of each schema node, and the index of each node by type name and list marker.
#[derive(Default)]
struct Nodes<'t> {
    code: Vec<String>,
    indexes: BTreeMap<(String, &'t str), usize>,
}

type BuildResult<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> BuildResult {
    println!("cargo::rerun-if-changed=schema.txt");
    let table = fs::read_to_string("schema.txt")?;
    let version =
        table.strip_prefix("# Types of Kubernetes ").and_then(|rest| rest.split_once(':'));
    let (version, _) = version.ok_or("schema.txt does not begin with its version")?;
    println!("cargo::rustc-env=SKIFF_SCHEMA_VERSION={version}");
    let lines = table.lines().filter(|line| !line.starts_with('#'));
    let mut nodes = Nodes::default();
    let mut objects: Vec<(&str, &str, Vec<&str>)> = Vec::new();
    for line in lines {
        match (line.strip_prefix("  "), objects.last_mut()) {
            (Some(field), Some((_, _, fields))) => fields.push(field),
            (Some(_), None) => return Err("field line before the first type in schema.txt".into()),
            (None, _) => {
                let (name, mark) = line.split_once(' ').unwrap_or((line, ""));
                nodes.indexes.insert((name.to_owned(), ""), objects.len());
                objects.push((name, mark, Vec::new()));
            }
        }
    }
    // Object types take the first indexes, so that fields can refer to them before their code exists.
    nodes.code.resize(objects.len(), String::new());
    let mut types = String::new();
    for (index, (name, mark, fields)) in objects.iter().enumerate() {
        let mut code = String::new();
        for field in fields {
            code += &nodes.field(field)?;
        }
        let atomic = *mark == "atomic";
        if let Some(node) = nodes.code.get_mut(index) {
            *node = format!(
                "Node::Object(Object {{ name: Name::Borrowed({name:?}), is_atomic: {atomic}, \
                 fields: List::Borrowed(&[{code}]) }})"
            );
        }
        writeln!(types, "({name:?}, Id({index})),")?;
    }
    let code = format!(
        "static NODES: &[Node] = &[\n{}\n];\nstatic TYPES: &[(&str, Id)] = &[\n{types}];\n",
        nodes.code.join(",\n")
    );
    let out = env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?;
    Ok(fs::write(Path::new(&out).join("schema.rs"), code)?)
}

/// Packs the numbers of a field's inlined messages, such as `2.2`, as `Number::outer` describes.
fn pack(numbers: &str) -> Option<u8> {
    numbers.split('.').try_fold(0_u8, |outer, number| {
        let number = number.parse::<u8>().ok().filter(|number| *number < 16)?;
        Some(outer.checked_mul(16)? + number)
    })
}

impl<'t> Nodes<'t> {
    /// Generates the code of a field from its line in `schema.txt`.
    fn field(&mut self, line: &'t str) -> BuildResult<String> {
        let mut words = line.split(' ');
        let mut word = || words.next().ok_or(format!("too few columns in schema.txt: {line}"));
        let (name, kind, number) = (word()?, word()?, word()?);
        let (outer, number) = number.rsplit_once('.').unwrap_or(("0", number));
        let outer = pack(outer).ok_or(format!("unsupported field number in schema.txt: {line}"))?;
        let (mut list, mut merge) = ("", "Merge::Replace".to_owned());
        let (mut required, mut pointer, mut retains) = (false, false, false);
        let mut default = "None".to_owned();
        for mark in words {
            match mark.split_once('=').unwrap_or((mark, "")) {
                ("required", _) => required = true,
                ("pointer", _) => pointer = true,
                ("retainKeys", _) => retains = true,
                ("default", text) => default = format!("Some(Name::Borrowed({text:?}))"),
                ("set" | "map" | "atomic", _) => list = mark,
                ("replace", _) => merge = "Merge::Whole".to_owned(),
                ("merge", "") => merge = "Merge::Items".to_owned(),
                ("merge", key) => merge = format!("Merge::ByKey(Name::Borrowed({key:?}))"),
                _ => return Err(format!("unknown marker in schema.txt: {line}").into()),
            }
        }
        let node = self.node(kind, list)?;
        Ok(format!(
            "Field {{ name: Name::Borrowed({name:?}), node: Id({node}), number: Number {{ outer: {outer}, \
             own: {number} }}, merge: {merge}, default: {default}, is_required: {required}, \
             is_pointer: {pointer}, retains_keys: {retains} }},"
        ))
    }

    /// Returns the index of a type's node, adding the node if it is new.
    fn node(&mut self, kind: &str, list: &'t str) -> BuildResult<usize> {
        let key = (kind.to_owned(), list);
        if let Some(index) = self.indexes.get(&key) {
            return Ok(*index);
        }
        let inner = |ends: [char; 2]| kind.strip_prefix(ends[0])?.strip_suffix(ends[1]);
        let code = if let Some(item) = inner(['[', ']']) {
            let item = self.node(item, "")?;
            let keys = match list.split_once('=') {
                Some((_, keys)) => {
                    let keys: Vec<String> =
                        keys.split(',').map(|key| format!("Name::Borrowed({key:?})")).collect();
                    format!("ListKind::Map(List::Borrowed(&[{}]))", keys.join(", "))
                }
                None if list == "set" => "ListKind::Set".to_owned(),
                None => "ListKind::Atomic".to_owned(),
            };
            format!("Node::List(Id({item}), {keys})")
        } else if let Some(value) = inner(['{', '}']) {
            let value = self.node(value, "")?;
            format!("Node::Map {{ value: Id({value}), is_atomic: {} }}", list == "atomic")
        } else {
            let scalar = match kind {
                "string" => "Text",
                "bytes" => "Bytes",
                "boolean" => "Boolean",
                "int32" => "Int32",
                "int64" => "Int64",
                "double" => "Double",
                "quantity" => "Quantity",
                "intOrString" => "IntOrString",
                "time" => "Time",
                "microTime" => "MicroTime",
                "any" => "Any",
                // An object type. Ignore the list marker: a field may be marked atomic even if its type is not.
                _ => match self.indexes.get(&(kind.to_owned(), "")) {
                    Some(index) => return Ok(*index),
                    None => return Err(format!("unknown type in schema.txt: {kind}").into()),
                },
            };
            format!("Node::{scalar}")
        };
        self.code.push(code);
        self.indexes.insert(key, self.code.len() - 1);
        Ok(self.code.len() - 1)
    }
}
