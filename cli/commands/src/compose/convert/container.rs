//! Converts a Compose service to a container spec.

use serde_json::{Value, json};
use skiff_node_contract::compose::Options;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};
use super::secrecy::Secrecy;
use super::{Context, Draft, environment, ulimits};

/// The names of Linux's signals, by their number from 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP \
    TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// Consumes the container-level fields of a service, except its image, ports, volumes, resources and the health check.
pub(super) fn take(
    draft: &mut Draft<'_>,
    context: &Context<'_>,
    options: &mut Options,
    secrets: &mut Vec<Value>,
) -> ObjectBuilder {
    let service = &mut draft.fields;
    let mut container = ObjectBuilder::default();
    container.set("name", draft.name.as_str());
    let secrecy = &mut draft.secrecy;
    command(service, secrecy, &mut container);
    if let Some(hook) = pre_stop(service, secrecy) {
        container.put_in("lifecycle", "preStop", json!({"exec": {"command": hook}}));
    }
    let mut variables = environment::variables(service, context, secrecy);
    variables.extend(secrecy.store(&draft.name, secrets));
    container.set("env", variables);
    container.set("workingDir", service.take_text("working_dir"));
    ulimits::take(service, options);
    container.set("securityContext", security(service, options));
    let stop_signal = service.take("stop_signal");
    if let Some(name) =
        stop_signal.and_then(|item| item.read("a signal such as SIGINT or 2", signal))
    {
        container.put_in("lifecycle", "stopSignal", name);
    }
    options.init = service.take_switch("init");
    container.switch("stdin", service.take_switch("stdin_open"));
    container.switch("tty", service.take_switch("tty"));
    container
}

fn command(service: &mut Fields<'_>, secrecy: &mut Secrecy, container: &mut ObjectBuilder) {
    let mut entrypoint = service.take("entrypoint").map(Item::command);
    let mut args = service.take("command").map(Item::command);
    // An empty entrypoint removes the image's, so that the command runs by itself.
    if entrypoint.as_ref().is_some_and(|words| words.concat().is_empty()) {
        entrypoint = args.take().filter(|args| !args.is_empty());
        if entrypoint.is_none() {
            service.warn("an empty entrypoint needs a command; the image's entrypoint is used");
        }
    }
    let entrypoint = secrecy.words("SKIFF_ENTRYPOINT", entrypoint.unwrap_or_default());
    container.set("command", entrypoint);
    container.set("args", secrecy.words("SKIFF_COMMAND", args.unwrap_or_default()));
}

/// The command of `pre_stop`. It may be what saves the service's data, so one that cannot run is an error.
fn pre_stop(service: &mut Fields<'_>, secrecy: &Secrecy) -> Option<Vec<String>> {
    let mut hooks = service.take_items("pre_stop").into_iter();
    let mut hook = hooks.next()?.fields();
    let words = hook.take("command").map(Item::command).unwrap_or_default();
    let has_options = hook.clone().into_items().iter().any(|(key, _)| !key.starts_with("x-"));
    if words.is_empty() || has_options || hooks.next().is_some() {
        hook.error("must be one hook with only a command; join the steps with `sh -c`");
    }
    if secrecy.is_in_command(&words) {
        hook.error(
            "would show its password; read that from the environment, with `sh -c` and $$NAME",
        );
    }
    Some(words)
}

/// Kubernetes' name of a signal that is given by its name or number.
fn signal(text: &str) -> Option<String> {
    let name = match text.parse::<usize>() {
        Ok(34) => "RTMIN".to_owned(),
        Ok(number @ 35..50) => format!("RTMIN+{}", number - 34),
        Ok(number @ 50..64) => format!("RTMAX-{}", 64 - number),
        Ok(64) => "RTMAX".to_owned(),
        Ok(number) => SIGNALS.split(' ').nth(number.checked_sub(1)?)?.to_owned(),
        Err(_) => text.to_ascii_uppercase(),
    };
    Some(format!("SIG{}", name.trim_start_matches("SIG")))
}

pub(super) fn security(service: &mut Fields<'_>, options: &mut Options) -> ObjectBuilder {
    let mut security = ObjectBuilder::default();
    if let Some(user) = service.take("user") {
        let text = user.text().unwrap_or_default();
        let (id, group) = text.split_once(':').unwrap_or((&text, ""));
        match (id.parse::<i64>(), group.parse::<i64>()) {
            (Ok(id), Ok(group)) => _ = security.set("runAsUser", id).set("runAsGroup", group),
            (Ok(id), Err(_)) if group.is_empty() => _ = security.set("runAsUser", id),
            _ if text.is_empty() || text == ":" => {}
            // Docker reads an empty user beside a group as root.
            _ if id.is_empty() => options.user = Some(format!("0{text}")),
            _ => options.user = Some(text),
        }
    }
    let mut capabilities = ObjectBuilder::default();
    for (field, name) in [("cap_add", "add"), ("cap_drop", "drop")] {
        let mut names: Vec<_> = service
            .take_texts(field)
            .into_iter()
            .map(|name| name.to_ascii_uppercase().trim_start_matches("CAP_").to_owned())
            .collect();
        if field == "cap_add" {
            names.extend(ulimits::implied_capability(options, &names));
        }
        capabilities.set(name, names);
    }
    security.set("capabilities", capabilities);
    let is_privileged = service.take_switch("privileged");
    security.switch("privileged", is_privileged);
    security.switch("readOnlyRootFilesystem", service.take_switch("read_only"));
    for option in service.take_items("security_opt") {
        match option.text().unwrap_or_default().replacen('=', ":", 1).as_str() {
            "no-new-privileges" | "no-new-privileges:true" if !is_privileged => {
                security.set("allowPrivilegeEscalation", false);
            }
            "no-new-privileges:false" => {}
            "seccomp:unconfined" => security.put_in("seccompProfile", "type", "Unconfined"),
            "apparmor:unconfined" => security.put_in("appArmorProfile", "type", "Unconfined"),
            other => option.warn(format!("{other} is not supported; ignored")),
        }
    }
    security
}
