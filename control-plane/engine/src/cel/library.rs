//! The table of operators and functions. Each module lists its signatures, one per line, as
//! `NAMES: ARGUMENTS -> RESULT`. A method's name starts with a dot, and its first argument is the receiver. `a|b` accepts
//! either type, `[a]` is a list, `{a}` a map with such keys, `?a` an optional, and `T` the type parameter. All overloads
//! of a name belong to one module.

mod authorizer;
mod convert;
mod lists;
mod network;
mod operators;
mod printf;
mod scalars;
mod strings;
mod time;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::{Budget, Result, Type, Val};

pub(crate) use authorizer::Authorizer;
pub(super) use convert::to_text;

pub(super) type Implementation = for<'a> fn(&str, &[Val<'a>], &Budget) -> Result<Val<'a>>;

const MODULES: [(&str, Implementation); 13] = [
    (operators::SIGNATURES, operators::call),
    (convert::SIGNATURES, convert::call),
    (convert::OPTIONALS, convert::optionals),
    (strings::SIGNATURES, strings::call),
    (printf::SIGNATURES, printf::call),
    (lists::SIGNATURES, lists::call),
    (time::SIGNATURES, time::call),
    (network::ADDRESSES, network::addresses),
    (network::URLS, network::urls),
    (scalars::QUANTITIES, scalars::quantities),
    (scalars::VERSIONS, scalars::versions),
    (scalars::FORMATS, scalars::formats),
    (authorizer::SIGNATURES, authorizer::call),
];

static FUNCTIONS: LazyLock<BTreeMap<&str, Function>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    for (signatures, run) in MODULES {
        for (names, types) in signatures.lines().filter_map(|line| line.split_once(':')) {
            let (args, result) = types.split_once("->").unwrap_or_default();
            for written in names.split_whitespace() {
                let name = written.trim_start_matches('.');
                let function =
                    all.entry(name).or_insert(Function { name, run, overloads: Vec::new() });
                function.overloads.push(Overload {
                    is_method: name != written,
                    args: args
                        .split_whitespace()
                        .map(|arg| arg.split('|').map(parse_type).collect())
                        .collect(),
                    result: parse_type(result.trim()),
                });
            }
        }
    }
    all
});

pub(super) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.get(name)
}

pub(super) struct Function {
    pub(super) name: &'static str,
    pub(super) run: Implementation,
    overloads: Vec<Overload>,
}

struct Overload {
    is_method: bool,
    /// The accepted types of each argument.
    args: Vec<Vec<Type>>,
    result: Type,
}

impl Function {
    /// The type of a call's result; `None` if no overload takes these arguments.
    pub(super) fn result(&self, is_method: bool, args: &[Type]) -> Option<Type> {
        let overloads = self.overloads.iter().filter(|overload| {
            overload.is_method == is_method && overload.args.len() == args.len()
        });
        let results = overloads.filter_map(|overload| {
            let mut parameter = None;
            let mut pairs = overload.args.iter().zip(args);
            let fits = pairs.all(|(wanted, given)| {
                wanted.iter().any(|value_type| bind(value_type, given, &mut parameter))
            });
            fits.then(|| substitute(&overload.result, parameter.unwrap_or(Type::Dyn)))
        });
        results.reduce(|a, b| a.common(&b).unwrap_or(Type::Dyn))
    }
}

fn bind(wanted: &Type, given: &Type, parameter: &mut Option<Type>) -> bool {
    match (wanted, given) {
        (Type::Parameter, _) => {
            *parameter = parameter.as_ref().unwrap_or(given).common(given);
            parameter.is_some()
        }
        (Type::List(wanted, _), Type::List(given, _))
        | (Type::Map(wanted, _), Type::Map(given, _))
        | (Type::Optional(wanted), Type::Optional(given)) => bind(wanted, given, parameter),
        (Type::List(wanted, _), Type::Dyn) => bind(wanted, given, parameter),
        (Type::Dyn, _) | (_, Type::Dyn) => true,
        _ => wanted == given,
    }
}

fn substitute(result: &Type, parameter: Type) -> Type {
    match result {
        Type::Parameter => parameter,
        Type::List(item, _) => Type::list(substitute(item, parameter)),
        Type::Optional(inner) => Type::optional(substitute(inner, parameter)),
        _ => result.clone(),
    }
}

fn parse_type(text: &'static str) -> Type {
    let text = text.trim_end_matches([']', '}']);
    match (text.split_at_checked(1).unwrap_or_default(), text) {
        (("[", item), _) => Type::list(parse_type(item)),
        (("{", key), _) => Type::map(parse_type(key), Type::Dyn),
        (("?", inner), _) => Type::optional(parse_type(inner)),
        (_, "T") => Type::Parameter,
        (_, "dyn") => Type::Dyn,
        (_, "bool") => Type::Bool,
        (_, "int") => Type::Int,
        (_, "uint") => Type::Uint,
        (_, "double") => Type::Double,
        (_, "string") => Type::String,
        (_, "bytes") => Type::Bytes,
        (_, "duration") => Type::Duration,
        (_, "timestamp") => Type::Timestamp,
        _ => Type::Opaque(text),
    }
}
