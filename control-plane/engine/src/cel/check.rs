//! Resolves the names in a syntax tree and checks its types. An unknown variable, field or function is an error.

mod macros;

use ::cel::common::ast::{
    CallExpr, EntryExpr, Expr, IdedExpr, ListExpr, LiteralValue, MapExpr, StructExpr, operators,
};

use super::pattern::Pattern;
use super::tree::{Access, Node};
use super::value::{NESTING_MAX, TYPE_NAMES};
use super::{Budget, Declarations, Error, Program, Result, Type, Val, excerpt, failed, library};

type Typed = (Node, Type);

/// The depth of a syntax tree. Checking takes more stack for each level than parsing does.
const DEPTH_MAX: usize = 128;

pub(super) fn program(
    tree: &IdedExpr,
    declared: Declarations<'_>,
    budget: &Budget,
) -> Result<Program> {
    let used_inputs = vec![false; declared.inputs.len()];
    let mut checker = Checker { declared, budget, locals: Vec::new(), depth: 0, used_inputs };
    let (root, result) = checker.check(tree)?;
    Ok(Program { root, result, used_inputs: checker.used_inputs })
}

struct Checker<'a> {
    declared: Declarations<'a>,
    budget: &'a Budget,
    locals: Vec<(&'a str, Type)>,
    used_inputs: Vec<bool>,
    depth: usize,
}

impl<'a> Checker<'a> {
    fn check(&mut self, tree: &'a IdedExpr) -> Result<Typed> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(failed(format!("the expression nests more than {DEPTH_MAX} operations")));
        }
        let (node, of) = match &tree.expr {
            Expr::Literal(value) => Ok(literal(value)),
            Expr::Ident(name) => self.name(name).ok_or_else(|| undeclared(name)),
            Expr::Select(select) if select.test => {
                self.select(&select.operand, &select.field, Access::Presence)
            }
            Expr::Select(select) => self.select(&select.operand, &select.field, Access::Required),
            Expr::Call(call) => self.call(call),
            Expr::List(list) => self.list(list),
            Expr::Map(map) => self.map(map),
            Expr::Comprehension(expanded) => self.standard_macro(expanded),
            Expr::Struct(object) => self.object(object),
            Expr::Unspecified => Err(failed("incomplete expression")),
        }?;
        self.depth -= 1;
        let depth = std::iter::successors(Some(&of), |of| of.inner()).count();
        self.budget.charge(10 * depth)?;
        Ok((node, if depth > NESTING_MAX { Type::Dyn } else { of }))
    }

    fn boolean(&mut self, tree: &'a IdedExpr) -> Result<Node> {
        match self.check(tree)? {
            (node, Type::Bool | Type::Dyn) => Ok(node),
            (_, other) => Err(failed(format!("expected type 'bool' but found '{other}'"))),
        }
    }

    fn name(&mut self, name: &str) -> Option<Typed> {
        if let Some((index, of)) = find(self.locals.iter().rev(), name) {
            return Some((Node::Local(index), of));
        }
        let name = name.trim_start_matches('.');
        if let Some((index, of)) = find(self.declared.inputs.iter(), name) {
            *self.used_inputs.get_mut(index)? = true;
            return Some((Node::Input(index), of));
        }
        let known = TYPE_NAMES.into_iter().find(|known| *known == name)?;
        Some((Node::TypeName(known), Type::Opaque("type")))
    }

    /// `operand.last` as one name, such as `sets.contains`, if it has at most three parts and no loop variable.
    fn qualified(&self, operand: &IdedExpr, last: &str) -> Option<String> {
        match &operand.expr {
            Expr::Ident(name) if find(self.locals.iter(), name).is_none() => {
                Some(format!("{name}.{last}"))
            }
            Expr::Select(select) if !select.test && !last.contains('.') => {
                self.qualified(&select.operand, &format!("{}.{last}", select.field))
            }
            _ => None,
        }
    }

    fn select(&mut self, operand: &'a IdedExpr, field: &str, access: Access) -> Result<Typed> {
        let undefined = || undefined_field(field);
        let whole = self.qualified(operand, field).unwrap_or_default();
        if whole.strip_prefix("variables.") == Some(field) {
            self.budget.charge(self.declared.variables.len())?;
            let (index, of) = find(self.declared.variables.iter(), field).ok_or_else(undefined)?;
            return match access {
                Access::Required => Ok((Node::Variable(index), of)),
                Access::Optional => {
                    self.function("optional.of", false, vec![(Node::Variable(index), of)])
                }
                Access::Presence => Ok(literal(&LiteralValue::Boolean(true.into()))),
            };
        }
        if access == Access::Required
            && let Some(named) = self.name(&whole)
        {
            return Ok(named);
        }
        let (node, of) = self.check(operand)?;
        let (field, found) = match required(&of) {
            Type::Object(fields) => {
                let (name, found) = fields.get_key_value(&unescape(field)).ok_or_else(undefined)?;
                (name.as_str(), found)
            }
            map @ (Type::Map(..) | Type::Dyn) => (field, map.item()),
            other => {
                return Err(failed(format!("type '{other}' does not support field selection")));
            }
        };
        let key = Node::Literal(LiteralValue::String(field.to_owned().into()));
        Ok(get(access, [node, key], &of, found))
    }

    fn index(
        &mut self,
        container: &'a IdedExpr,
        key: &'a IdedExpr,
        access: Access,
    ) -> Result<Typed> {
        let ((container, of), (key, key_type)) = (self.check(container)?, self.check(key)?);
        let fits = match required(&of) {
            Type::List(..) => Type::Int.common(&key_type).is_some(),
            Type::Map(wanted, _) => wanted.common(&key_type).is_some(),
            other => *other == Type::Dyn,
        };
        if !fits {
            return Err(mismatch(operators::INDEX, &[of, key_type]));
        }
        Ok(get(access, [container, key], &of, required(&of).item()))
    }

    fn call(&mut self, call: &'a CallExpr) -> Result<Typed> {
        let name = call.func_name.as_str();
        match (name, call.target.as_deref(), call.args.as_slice()) {
            (operators::LOGICAL_AND | operators::LOGICAL_OR, _, terms) => {
                let terms = terms.iter().map(|term| self.boolean(term)).collect::<Result<_>>()?;
                Ok((Node::Logic(name == operators::LOGICAL_OR, terms), Type::Bool))
            }
            (operators::CONDITIONAL, _, [test, yes, no]) => {
                let (test, (yes, a), (no, b)) =
                    (self.boolean(test)?, self.check(yes)?, self.check(no)?);
                let of = a.common(&b).ok_or_else(|| mismatch(name, &[Type::Bool, a, b]))?;
                Ok((Node::Conditional([test, yes, no].into()), of))
            }
            (operators::INDEX, _, [container, key]) => self.index(container, key, Access::Required),
            (operators::OPT_INDEX, _, [container, key]) => {
                self.index(container, key, Access::Optional)
            }
            (operators::OPT_SELECT, _, [operand, field]) => match &field.expr {
                Expr::Literal(LiteralValue::String(field)) => {
                    self.select(operand, field.inner(), Access::Optional)
                }
                _ => Err(undeclared(name)),
            },
            ("or" | "orValue", Some(first), [second]) => {
                let ((first, a), (second, b)) = (self.check(first)?, self.check(second)?);
                let unwraps = name == "orValue";
                let of = b.common(if unwraps { required(&a) } else { &a });
                let of = of.filter(|_| matches!(a, Type::Optional(_) | Type::Dyn));
                let node = Node::Fallback { unwraps, operands: [first, second].into() };
                Ok((node, of.ok_or_else(|| mismatch(name, &[a, b]))?))
            }
            (_, target, args) => {
                if let Some(found) = macros::extension(call) {
                    return self.expand(&found);
                }
                let global = target.and_then(|target| self.qualified(target, name));
                let global = global.filter(|name| library::find(name).is_some());
                let target = if global.is_none() { target } else { None };
                let args = target
                    .into_iter()
                    .chain(args)
                    .map(|expression| self.check(expression))
                    .collect::<Result<_>>()?;
                self.function(global.as_deref().unwrap_or(name), target.is_some(), args)
            }
        }
    }

    fn function(&self, name: &str, is_method: bool, args: Vec<Typed>) -> Result<Typed> {
        let function = library::find(name).ok_or_else(|| undeclared(name))?;
        let (args, types): (Vec<_>, Vec<_>) = args.into_iter().unzip();
        let of = function.result(is_method, &types).ok_or_else(|| mismatch(name, &types))?;
        match (name, args.as_slice()) {
            (
                "matches" | "find" | "findAll",
                [_, Node::Literal(LiteralValue::String(source)), ..],
            ) => {
                let pattern = Pattern::compile(source.inner(), self.budget)?;
                return Ok((Node::Search(pattern.into(), function.name, args), of));
            }
            ("duration" | "timestamp", [Node::Literal(LiteralValue::String(text))]) => {
                (function.run)(name, &[Val::from(text.inner())], self.budget)?;
            }
            _ => {}
        }
        Ok((Node::Call(function.run, function.name, args), of))
    }

    /// Checks an element of a list or map literal, and widens `all` to include its type.
    fn element(
        &mut self,
        tree: &'a IdedExpr,
        is_optional: bool,
        all: &mut Option<Type>,
    ) -> Result<Node> {
        let (node, of) = self.check(tree)?;
        let of = if is_optional { required(&of) } else { &of };
        *all = Some(all.as_ref().unwrap_or(of).common(of).unwrap_or(Type::Dyn));
        Ok(node)
    }

    fn list(&mut self, list: &'a ListExpr) -> Result<Typed> {
        let (mut items, mut of) = (Vec::new(), None);
        for (index, item) in list.elements.iter().enumerate() {
            let is_optional = list.optional_indices.binary_search(&index).is_ok();
            items.push((self.element(item, is_optional, &mut of)?, is_optional));
        }
        Ok((Node::List(items), Type::list(of.unwrap_or(Type::Dyn))))
    }

    fn map(&mut self, map: &'a MapExpr) -> Result<Typed> {
        let (mut entries, mut keys, mut values) = (Vec::new(), None, None);
        for entry in &map.entries {
            let EntryExpr::MapEntry(entry) = &entry.expr else {
                return Err(failed("expected a map entry"));
            };
            let key = self.element(&entry.key, false, &mut keys)?;
            entries.push((
                key,
                self.element(&entry.value, entry.optional, &mut values)?,
                entry.optional,
            ));
        }
        Ok((Node::Map(entries), Type::map(keys.unwrap_or(Type::Dyn), values.unwrap_or(Type::Dyn))))
    }

    /// An object is built as a map. The fields of an `Object` are checked when it is merged, because a policy may match
    /// several kinds.
    fn object(&mut self, object: &'a StructExpr) -> Result<Typed> {
        let of = match object.type_name.trim_start_matches('.') {
            name if !self.declared.has_patch_types => return Err(undeclared(name)),
            "Object" => Type::OBJECT,
            "JSONPatch" => Type::JSON_PATCH,
            name if name.starts_with("Object.") => Type::map(Type::String, Type::Dyn),
            name => return Err(undeclared(name)),
        };
        let mut entries = Vec::new();
        for entry in &object.entries {
            let EntryExpr::StructField(entry) = &entry.expr else {
                return Err(failed("expected a field"));
            };
            let name = unescape(&entry.field);
            let mut found = None;
            let value = self.element(&entry.value, entry.optional, &mut found)?;
            let wanted = match name.as_str() {
                _ if of != Type::JSON_PATCH => Type::Dyn,
                "op" | "path" | "from" => Type::String,
                "value" => Type::Dyn,
                _ => return Err(undefined_field(&name)),
            };
            if let Some(found) = found.filter(|found| wanted.common(found).is_none()) {
                return Err(failed(format!(
                    "expected type of field '{name}' is '{wanted}' but provided type is '{found}'"
                )));
            }
            let key = Node::Literal(LiteralValue::String(name.into()));
            entries.push((key, value, entry.optional));
        }
        Ok((Node::Map(entries), of))
    }
}

fn find<'a>(
    declared: impl Iterator<Item = &'a (&'a str, Type)>,
    name: &str,
) -> Option<(usize, Type)> {
    let (index, (_, of)) = declared.enumerate().find(|(_, (known, _))| *known == name)?;
    Some((index, of.clone()))
}

fn literal(value: &LiteralValue) -> Typed {
    let of = match value {
        LiteralValue::Boolean(_) => Type::Bool,
        LiteralValue::Bytes(_) => Type::Bytes,
        LiteralValue::Double(_) => Type::Double,
        LiteralValue::Int(_) => Type::Int,
        LiteralValue::Null => Type::Null,
        LiteralValue::String(_) => Type::String,
        LiteralValue::UInt(_) => Type::Uint,
    };
    (Node::Literal(value.clone()), of)
}

/// The type of an optional's value, or else the type itself.
fn required(of: &Type) -> &Type {
    if let Type::Optional(inner) = of { inner } else { of }
}

fn get(access: Access, operands: [Node; 2], container: &Type, found: &Type) -> Typed {
    let of = match (access, container) {
        (Access::Presence, _) => Type::Bool,
        (Access::Optional, _) | (_, Type::Optional(_)) => Type::optional(found.clone()),
        _ => found.clone(),
    };
    (Node::Get(access, operands.into()), of)
}

/// The property that an identifier stands for: `x__dash__y` is `x-y`, and `__namespace__` is `namespace`.
fn unescape(mut rest: &str) -> String {
    const RESERVED: &str = "true false null in as break const continue else for function if import let loop \
                            package namespace return var void while";
    const ESCAPES: [(&str, &str); 4] =
        [("__underscores__", "__"), ("__dot__", "."), ("__dash__", "-"), ("__slash__", "/")];
    let word = rest.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    if let Some(word) = word.filter(|word| RESERVED.split(' ').any(|reserved| reserved == *word)) {
        return word.to_owned();
    }
    let mut name = String::new();
    while let Some(plain) = rest.split_at_checked(1) {
        let escape =
            ESCAPES.iter().find_map(|(escape, meant)| Some((*meant, rest.strip_prefix(escape)?)));
        let (part, after) = escape.unwrap_or(plain);
        name.push_str(part);
        rest = after;
    }
    name
}

fn undeclared(name: &str) -> Error {
    failed(format!("undeclared reference to '{}'", excerpt(name)))
}

fn undefined_field(name: &str) -> Error {
    failed(format!("undefined field '{}'", excerpt(name)))
}

fn mismatch(function: &str, args: &[Type]) -> Error {
    let args: Vec<String> = args.iter().map(Type::to_string).collect();
    failed(format!(
        "found no matching overload for '{function}' applied to '({})'",
        excerpt(&args.join(", "))
    ))
}
