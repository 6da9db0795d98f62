//! Refuses an `up` that takes a host name or a variable's value from a deployed service. That is how
//! a forgotten override file or `.env` shows. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize as _;
use serde_json::Value;
use skiff_api::Kind;
use skiff_objects::{AnyObject as _, Secret};
use skiff_operations::release::Basis;
use skiff_operations::release::view::{self, Route, Template};

use crate::args::UpArgs;
use crate::compose::convert::{Conversion, Destination};
use crate::compose::load::{ORIGINS, Origins};
use crate::compose::marks;
use crate::compose::project::Project;
use crate::output::error::CliError;

/// What a service would lose.
#[derive(Debug, thiserror::Error)]
enum Loss {
    #[error(
        "{0} would no longer be served; check -f, -n and --env-file. Keep it in `host` or `redirect-from`, or confirm with `skiff compose up --drop-host {0}`"
    )]
    Host(String),
    #[error(
        "the variable {variable} is not set, which would change {name} of service {service}; set it, as in .env, where `{variable}=` makes it empty"
    )]
    Value { service: String, name: String, variable: String },
}

pub(super) fn check(
    project: &Project,
    conversion: &Conversion,
    basis: &Basis,
    known: &Destination,
    args: &UpArgs,
) -> Result<(), CliError> {
    // The flags of `skiff deploy` say what is meant.
    if args.release.force || !project.has_file() {
        return Ok(());
    }
    // A clone's host names are derived, and have no visitors.
    let mut loss = known.clone.is_none().then(|| host(conversion, basis, args)).flatten();
    for step in &conversion.steps {
        let service = &step.unit.name;
        let before = deployed(basis, &[Kind::Deployment, Kind::CronJob, Kind::Pod], service);
        let before = Template::of(before);
        let after = step.unit.objects.first().map(Template::of).unwrap_or_default();
        let is_changed = |name: &str| {
            let stored = |secret: &str| deployed(basis, &[Kind::Secret], secret);
            let wanted = |secret: &str| {
                let is_it = |object: &&Value| {
                    object.kind() == "Secret" && object.metadata().name() == secret
                };
                conversion.shared.iter().find(is_it).unwrap_or(&Value::Null)
            };
            let old = value(&before, name, stored);
            !old.is_empty() && old != value(&after, name, wanted)
        };
        let mut unset = origins(project, service).unset.into_iter();
        let changed = unset.find(|(name, variable)| !variable.is_empty() && is_changed(name));
        if let Some((name, variable)) = changed {
            loss.get_or_insert(Loss::Value { service: service.clone(), name, variable });
        }
    }
    loss.map_or(Ok(()), |loss| Err(CliError::Usage(loss.to_string())))
}

/// An object as it is stored, or after `down` as it was released.
fn deployed<'a>(basis: &'a Basis, kinds: &[Kind], name: &str) -> &'a Value {
    let live = marks::find(&basis.live, kinds, name);
    if !live.is_null() {
        return live;
    }
    kinds.iter().find_map(|kind| basis.object(*kind, name)).unwrap_or(live)
}

fn origins(project: &Project, service: &str) -> Origins {
    let noted =
        || project.merged().get("services")?.get(project.written_name(service)?)?.get(ORIGINS);
    noted().and_then(|origins| Origins::deserialize(origins).ok()).unwrap_or_default()
}

/// A variable of a service, in Base64.
fn value<'a>(template: &Template, name: &str, secret: impl Fn(&str) -> &'a Value) -> String {
    let Some(variable) = template.container().env().iter().find(|own| own.name() == name) else {
        return String::new();
    };
    let source = variable.value_from().secret_key_ref();
    match source.name() {
        "" => STANDARD.encode(variable.value()),
        name => Secret::of(secret(name)).data().text(source.key()).to_owned(),
    }
}

/// A host name that leads to one of the converted services, and that none of them keeps.
fn host(conversion: &Conversion, basis: &Basis, args: &UpArgs) -> Option<Loss> {
    let units = || conversion.steps.iter().map(|step| &step.unit);
    let kept = units().flat_map(|unit| unit.route.sites()).flat_map(|site| &site.hosts);
    let accepted: Vec<_> = kept.chain(&args.dropped_hosts).collect();
    let is_converted = |ingress: &Value| {
        view::service_of(ingress).is_some_and(|service| units().any(|unit| unit.name == service))
    };
    let ingresses = basis
        .live
        .iter()
        .filter(|(key, ingress)| key.kind == Kind::Ingress && is_converted(ingress));
    let mut served = ingresses.flat_map(|(_, ingress)| Route::of(ingress).hosts);
    served.find(|host| !accepted.iter().any(|name| name.eq_ignore_ascii_case(host))).map(Loss::Host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::ProjectArgs;

    /// A service's fields, and the text of `.env`.
    type Version<'a> = (&'a str, &'a str);

    fn convert((fields, variables): Version<'_>) -> (Project, Conversion) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("compose.yaml");
        let text =
            format!("name: shop\nservices: {{my_web: {{image: a, expose: [80], {fields}}}}}");
        std::fs::write(&file, text).unwrap();
        std::fs::write(dir.path().join(".env"), variables).unwrap();
        let project =
            Project::read(&ProjectArgs { files: vec![file], ..ProjectArgs::default() }).unwrap();
        let known = Destination { is_up: true, ..Destination::default() };
        let conversion = project.check(&known).unwrap();
        (project, conversion)
    }

    fn refusal(before: Version<'_>, after: Version<'_>, args: &UpArgs) -> String {
        let (project, deployed) = convert(before);
        let units = deployed.steps.into_iter().flat_map(|step| step.unit.objects);
        let objects: Vec<_> = units.chain(deployed.shared).collect();
        let mut basis = Basis::default();
        let desired = marks::desired(&project.id, "default", &objects).into_iter();
        basis.live = desired.map(|desired| (desired.key, desired.value)).collect();
        let (project, conversion) = convert(after);
        let checked = check(&project, &conversion, &basis, &Destination::default(), args);
        checked.err().map(|error| error.line()).unwrap_or_default()
    }

    #[test]
    fn a_service_keeps_its_names_and_values() {
        let site = ("x-skiff: {host: a.org}", "");
        let moved = ("x-skiff: {host: b.org}", "");
        let redirected = ("x-skiff: {host: b.org, redirect-from: a.org}", "");
        let url = "environment: ['URL=db://app:${SHOP_WORD}@db']";
        let (set, unset) = ((url, "SHOP_WORD=x"), (url, ""));
        for (name, before, after, expected) in [
            ("the same host", site, site, ""),
            ("no host", site, ("", ""), "--drop-host a.org"),
            ("another host", site, moved, "--drop-host a.org"),
            ("a redirect", site, redirected, ""),
            ("no redirect", redirected, moved, "--drop-host a.org"),
            (
                "no .env",
                set,
                unset,
                "SHOP_WORD is not set, which would change URL of service my-web",
            ),
            ("emptied", set, (url, "SHOP_WORD="), ""),
            ("never set", unset, unset, ""),
            ("a new entry", ("", ""), unset, ""),
        ] {
            let said = refusal(before, after, &UpArgs::default());
            assert!(
                said.contains(expected) && said.is_empty() == expected.is_empty(),
                "{name}: {said}"
            );
        }
        let args = UpArgs { dropped_hosts: vec!["a.org".into()], ..UpArgs::default() };
        assert_eq!(refusal(site, moved, &args), "");
    }
}
