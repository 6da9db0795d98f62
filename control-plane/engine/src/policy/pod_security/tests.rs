//! Table-driven Pod Security tests: the message of each control, the controls of each level, and the namespace labels.

use serde_json::json;
use skiff_api::Millis;

use super::*;
use crate::Command;

/// Returns the violations of `level` for a pod with the given spec fields and the given fields in its container `web`.
fn said(level: Level, spec: Value, container: Value) -> String {
    let mut pod = json!({"metadata": {}, "spec": {"containers": [{"name": "web"}]}});
    let extend = |into: &mut Value, from: &Value| {
        let from = from.as_object().unwrap().clone();
        into.as_object_mut().unwrap().extend(from);
    };
    extend(&mut pod["spec"], &spec);
    extend(&mut pod["spec"]["containers"][0], &container);
    let standard = Standard { level, version: Version(None) };
    standard.violations(&pod, Detail::Full).unwrap_or_default()
}

/// Container fields that satisfy the `restricted` level.
fn hardened() -> Value {
    json!({"securityContext": {
        "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]},
        "runAsNonRoot": true,
        "seccompProfile": {"type": "RuntimeDefault"},
    }})
}

#[expect(clippy::too_many_lines, reason = "a table, a row for each control")]
#[test]
fn baseline_forbids_host_access() {
    let security = |context: Value| json!({ "securityContext": context });
    let none = || json!({});
    let cases = [
        (none(), none(), ""),
        (
            none(),
            security(json!({"privileged": true})),
            "privileged (container \"web\" must not set securityContext.privileged=true)",
        ),
        (
            json!({"hostNetwork": true, "hostPID": true, "hostIPC": false}),
            none(),
            "host namespaces (hostNetwork=true, hostPID=true)",
        ),
        (
            json!({"volumes": [{"name": "a", "hostPath": {"path": "/"}}, {"name": "b", "emptyDir": {}}]}),
            none(),
            "hostPath volumes (volume \"a\")",
        ),
        (
            none(),
            json!({"ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 1}]}),
            "hostPort (container \"web\" uses hostPort 8080)",
        ),
        (
            none(),
            security(json!({"capabilities": {"add": ["SYS_ADMIN", "CHOWN", "NET_RAW"]}})),
            "non-default capabilities (container \"web\" must not include \"NET_RAW\", \"SYS_ADMIN\" in \
             securityContext.capabilities.add)",
        ),
        (
            none(),
            security(json!({"procMount": "Unmasked"})),
            "procMount (container \"web\" must not set securityContext.procMount to \"Unmasked\")",
        ),
        (
            security(json!({"seccompProfile": {"type": "Unconfined"}})),
            security(json!({"seccompProfile": {"type": "Unconfined"}})),
            "seccompProfile (pod and container \"web\" must not set \
             securityContext.seccompProfile.type to \"Unconfined\")",
        ),
        (
            security(json!({"appArmorProfile": {"type": "Unconfined"}})),
            none(),
            "forbidden AppArmor profile (pod must not set AppArmor profile type to \"Unconfined\")",
        ),
        (
            security(json!({"seLinuxOptions": {"type": "spc_t", "user": "u"}})),
            none(),
            "seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type \"spc_t\"; user \
             may not be set)",
        ),
        (
            security(json!({"sysctls": [
                {"name": "net.ipv4.tcp_rmem", "value": "1"}, {"name": "kernel.msgmax", "value": "1"}]})),
            none(),
            "forbidden sysctls (kernel.msgmax)",
        ),
        (
            none(),
            security(json!({"windowsOptions": {"hostProcess": true}})),
            "hostProcess (container \"web\" must not set \
             securityContext.windowsOptions.hostProcess=true)",
        ),
        (
            none(),
            json!({"livenessProbe": {"httpGet": {"port": 80, "host": "169.254.169.254"}},
                "lifecycle": {"preStop": {"httpGet": {"port": 80, "host": ""}}}}),
            "probe or lifecycle host (container \"web\" uses probe or lifecycle host \
             \"169.254.169.254\")",
        ),
        (
            json!({"initContainers": [{"name": "init", "securityContext": {"privileged": true}}]}),
            security(json!({"privileged": true})),
            "privileged (containers \"init\", \"web\" must not set securityContext.privileged=true)",
        ),
    ];
    for (spec, container, expected) in cases {
        let case = format!("{spec} {container}");
        let found = said(Level::Baseline, spec.clone(), container.clone());
        assert_eq!(found, expected, "{case}");
        assert_eq!(said(Level::Privileged, spec, container), "", "{case}");
    }
}

#[test]
fn old_annotations_for_app_armor_count() {
    let key = "container.apparmor.security.beta.kubernetes.io/web";
    let cases = [("unconfined", true), ("runtime/default", false), ("localhost/mine", false)];
    for (profile, refused) in cases {
        let pod = json!({"metadata": {"annotations": {key: profile}}, "spec": {"containers": []}});
        let standard = Standard { level: Level::Baseline, version: Version(None) };
        let expected = refused.then(|| {
            format!(
                "forbidden AppArmor profile (annotation must not set AppArmor profile type to \
                 \"{key}=\"{profile}\"\")"
            )
        });
        let found = standard.violations(&pod, Detail::Full);
        assert_eq!(found, expected, "{profile}");
    }
}

#[test]
fn restricted_pods_must_say_that_they_are() {
    // The message that Kubernetes gives for `kubectl run web --image=web:1`.
    assert_eq!(
        said(Level::Restricted, json!({}), json!({})),
        "allowPrivilegeEscalation != false (container \"web\" must set \
         securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \
         \"web\" must set securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or \
         container \"web\" must set securityContext.runAsNonRoot=true), seccompProfile (pod or \
         container \"web\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \
         \"Localhost\")"
    );
    let cases = [
        ("/securityContext/runAsNonRoot", json!(true), ""),
        (
            "/securityContext/runAsNonRoot",
            json!(false),
            "runAsNonRoot != true (container \"web\" must not set securityContext.runAsNonRoot=false)",
        ),
        (
            "/securityContext/runAsUser",
            json!(0),
            "runAsUser=0 (container \"web\" must not set runAsUser=0)",
        ),
        (
            "/securityContext/capabilities/add",
            json!(["NET_BIND_SERVICE", "CHOWN"]),
            "unrestricted capabilities (container \"web\" must not include \"CHOWN\" in \
             securityContext.capabilities.add)",
        ),
        (
            "/securityContext/seccompProfile/type",
            json!("Unconfined"),
            "seccompProfile (container \"web\" must not set securityContext.seccompProfile.type to \
             \"Unconfined\")",
        ),
    ];
    for (path, value, expected) in cases {
        let (parent, field) = path.rsplit_once('/').unwrap();
        let mut container = hardened();
        container.pointer_mut(parent).unwrap()[field] = value;
        let found = said(Level::Restricted, json!({}), container);
        assert_eq!(found, expected, "{path}");
    }
    let volumes = json!({"volumes": [
        {"name": "a", "nfs": {}}, {"name": "b", "hostPath": {}}, {"name": "c", "secret": {}}]});
    assert_eq!(
        said(Level::Restricted, volumes, hardened()),
        "restricted volume types (volumes \"a\", \"b\" use restricted volume types \"hostPath\", \"nfs\")"
    );
}

#[test]
fn older_policy_versions_are_less_strict() {
    let pod = json!({"spec": {"containers": [{"name": "web"}],
        "securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem", "value": "1"}]}}});
    let cases = [
        ("v1.0", "forbidden sysctls, runAsNonRoot != true"),
        (
            "v1.31",
            "forbidden sysctls, allowPrivilegeEscalation != false, unrestricted capabilities, \
             runAsNonRoot != true, seccompProfile",
        ),
        (
            "v1.99",
            "allowPrivilegeEscalation != false, unrestricted capabilities, runAsNonRoot != true, \
             seccompProfile",
        ),
    ];
    for (version, expected) in cases {
        let standard =
            Standard { level: Level::Restricted, version: Version::parse(version).unwrap() };
        let found = standard.violations(&pod, Detail::Short);
        assert_eq!(found.as_deref(), Some(expected), "{version}");
    }
}

#[test]
fn labels_make_a_policy() {
    // Columns: namespace labels, enforced level, warning level, number of invalid labels.
    let cases = [
        ("", "privileged:latest", "privileged:latest", 0),
        ("enforce=baseline", "baseline:latest", "baseline:latest", 0),
        ("enforce=baseline enforce-version=v1.30", "baseline:v1.30", "baseline:v1.30", 0),
        ("enforce=baseline warn=restricted", "baseline:latest", "restricted:latest", 0),
        ("enforce=baseline warn=privileged", "baseline:latest", "privileged:latest", 0),
        ("enforce=strict", "restricted:latest", "privileged:latest", 1),
        ("warn=strict", "privileged:latest", "privileged:latest", 1),
        (
            "enforce-version=1.30 warn-version=v1.030 audit-version=v2.1 audit=x",
            "privileged:latest",
            "privileged:latest",
            4,
        ),
    ];
    for (labels, enforce, warn, wrong) in cases {
        let given: serde_json::Map<String, Value> = labels
            .split_whitespace()
            .map(|label| label.split_once('=').unwrap())
            .map(|(name, value)| (format!("{PREFIX}{name}"), value.into()))
            .collect();
        let given = Labels::from_json(Some(&Value::Object(given)));
        let (policy, mistakes) = Policy::by_labels(Policy::NONE, &given);
        let found = (policy.enforce.to_string(), policy.warn.to_string());
        assert_eq!(found, (enforce.into(), warn.into()), "{labels}");
        assert_eq!(mistakes.len(), wrong, "{labels}");
    }
}

#[test]
fn the_default_is_that_of_namespaces_without_a_label() {
    let namespace = |name: &str, labels: Value| {
        let meta = json!({"name": name, "labels": labels});
        let value = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": meta});
        skiff_api::Object::from_value(value).unwrap()
    };
    let labels = json!({"pod-security.kubernetes.io/enforce": "privileged"});
    let all = [namespace("open", labels), namespace("plain", json!({}))];
    let mut state = State::restore(skiff_api::Revision(1), all);
    let mut stamper = Stamper::new(Millis(0), 1);
    for level in [Level::Baseline, Level::Restricted] {
        let write = set_default(&state, level, &mut stamper).expect("it is another level");
        let writes = vec![write];
        state.apply(&Command { term: 1, at: Millis(0), writes });
        assert_eq!(set_default(&state, level, &mut stamper), None);
        assert_eq!(Policy::of(&state, "plain").enforce.level, level);
        assert_eq!(Policy::of(&state, "open").enforce.level, Level::Privileged);
        let warned = Policy::of(&state, "plain").warn.level;
        assert_eq!(warned, level, "templates are warned of as well");
    }
}
