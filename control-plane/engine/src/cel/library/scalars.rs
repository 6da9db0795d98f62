//! Kubernetes' libraries for quantities, semantic versions and named string formats.

use semver::Version;
use skiff_api::quantity;

use crate::cel::compare::order;
use crate::cel::{Budget, Result, Val, excerpt, failed, no_overload};
use crate::object::{formats, names};

pub(super) const QUANTITIES: &str = "
    isQuantity: string -> bool
    quantity: string -> Quantity
    .isInteger: Quantity -> bool
    .asInteger .sign sign: Quantity -> int
    .asApproximateFloat: Quantity -> double
    .add .sub: Quantity Quantity|int -> Quantity
    .isLessThan .isGreaterThan: Quantity Quantity -> bool
    .isLessThan .isGreaterThan: Semver Semver -> bool
    .compareTo: Quantity Quantity -> int
    .compareTo: Semver Semver -> int";

pub(super) const VERSIONS: &str = "
    isSemver: string -> bool
    isSemver: string bool -> bool
    semver: string -> Semver
    semver: string bool -> Semver
    .major .minor .patch: Semver -> int";

pub(super) const FORMATS: &str = "
    format.dns1123Label format.dns1123Subdomain format.dns1035Label: -> Format
    format.dns1123LabelPrefix format.dns1123SubdomainPrefix format.dns1035LabelPrefix: -> Format
    format.qualifiedName format.labelValue format.uri format.uuid format.byte format.date format.datetime: -> Format
    format.named: string -> ?Format
    .validate: Format string -> ?[string]";

pub(super) fn quantities<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    const ONE: i128 = 1_000_000_000;
    budget.charge(8 + args.iter().map(Val::byte_count).sum::<usize>() / 4)?;
    let parse = |text: &str| quantity::billionths(text).ok().filter(|_| text.trim() == text);
    let integer = |amount: i128| i64::try_from(amount / ONE).ok().filter(|_| amount % ONE == 0);
    let sum = |a: i128, b: i128| {
        let result = if name == "add" { a.checked_add(b) } else { a.checked_sub(b) };
        result.map(|result| Val::Quantity(result.into())).ok_or_else(|| failed("quantity overflow"))
    };
    Ok(match (name, args) {
        ("isQuantity", [Val::Str(text)]) => parse(text).is_some().into(),
        ("quantity", [Val::Str(text)]) => Val::Quantity(
            parse(text).ok_or_else(|| failed(quantity::InvalidQuantity.to_string()))?.into(),
        ),
        ("isInteger", [Val::Quantity(amount)]) => integer(**amount).is_some().into(),
        ("asInteger", [Val::Quantity(amount)]) => {
            Val::Int(integer(**amount).ok_or_else(|| failed("cannot convert value to integer"))?)
        }
        ("asApproximateFloat", [Val::Quantity(amount)]) => Val::Double(**amount as f64 / 1e9),
        ("sign", [Val::Quantity(amount)]) => Val::Int(i128::cmp(amount, &0) as i64),
        ("add" | "sub", [Val::Quantity(a), Val::Quantity(b)]) => sum(**a, **b)?,
        ("add" | "sub", [Val::Quantity(a), Val::Int(b)]) => sum(**a, i128::from(*b) * ONE)?,
        (_, [a @ (Val::Quantity(_) | Val::Semver(_)), b]) => match (name, order(a, b)) {
            ("isLessThan", Some(order)) => order.is_lt().into(),
            ("isGreaterThan", Some(order)) => order.is_gt().into(),
            ("compareTo", Some(order)) => Val::Int(order as i64),
            _ => return Err(no_overload()),
        },
        _ => return Err(no_overload()),
    })
}

pub(super) fn versions<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let number = |part: u64| part.try_into().map(Val::Int).map_err(|_| failed("integer overflow"));
    budget.charge(16 + args.iter().map(Val::byte_count).sum::<usize>() / 2)?;
    let text = match (name, args) {
        ("major", [Val::Semver(version)]) => return number(version.major),
        ("minor", [Val::Semver(version)]) => return number(version.minor),
        ("patch", [Val::Semver(version)]) => return number(version.patch),
        (_, [Val::Str(text)] | [Val::Str(text), Val::Bool(false)]) => text.to_string(),
        (_, [Val::Str(text), Val::Bool(true)]) => normalize(text),
        _ => return Err(no_overload()),
    };
    match (name, Version::parse(&text)) {
        ("isSemver", parsed) => Ok(parsed.is_ok().into()),
        ("semver", Ok(version)) => Ok(Val::Semver(version.into())),
        ("semver", Err(why)) => {
            Err(failed(format!("invalid version \"{}\": {why}", excerpt(&text))))
        }
        _ => Err(no_overload()),
    }
}

/// Rewrites `v01.2` as `1.2.0`.
fn normalize(text: &str) -> String {
    let parts =
        text.strip_prefix('v').unwrap_or(text).splitn(3, '.').chain(["0", "0"]).take(3).map(
            |mut part| {
                while let Some(rest) = part
                    .strip_prefix('0')
                    .filter(|rest| rest.starts_with(|next: char| next.is_ascii_digit()))
                {
                    part = rest;
                }
                part
            },
        );
    parts.collect::<Vec<_>>().join(".")
}

pub(super) fn formats<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let named = |function: &str| {
        let name = super::find(function)?.name.strip_prefix("format.")?;
        (name != "named").then_some(Val::Format(name))
    };
    budget.charge(10 + args.iter().map(Val::byte_count).sum::<usize>())?;
    match args {
        [] => named(name).ok_or_else(no_overload),
        [Val::Str(name)] => Val::optional(named(&format!("format.{}", &**name))),
        [Val::Format(format), Val::Str(text)] => match problems(format, text) {
            none if none.is_empty() => Val::optional(None),
            found => Val::optional(Some(Val::list(
                found.into_iter().map(|problem| Ok(problem.into())),
                budget,
            )?)),
        },
        _ => Err(no_overload()),
    }
}

fn problems(format: &str, text: &str) -> names::Problems {
    if let Some(whole) = format.strip_suffix("Prefix") {
        let start = text.strip_suffix('-').filter(|start| !start.is_empty());
        return problems(
            whole,
            &start.map_or_else(|| text.to_owned(), |start| format!("{start}a")),
        );
    }
    match format {
        "dns1123Label" => names::dns_label(text),
        "dns1123Subdomain" => names::dns_subdomain(text),
        "dns1035Label" => names::dns_1035_label(text),
        "qualifiedName" => names::qualified(text),
        "labelValue" => names::label_value(text),
        _ if formats::matches(format, text) => Vec::new(),
        "uri" => vec!["invalid URI"],
        "uuid" => vec!["does not match the UUID format"],
        "byte" => vec!["invalid base64"],
        "date" => vec!["invalid date"],
        _ => vec!["invalid datetime"],
    }
}
