//! Computes a container's user and privileges. The container's security context overrides the pod's.

use skiff_api::k8s_openapi::api::core::v1::{Container, PodSpec, SELinuxOptions};

use crate::runtime::{ImageInfo, Profile, Security};

/// The profile name that Docker treats as "no profile".
const UNCONFINED: &str = "unconfined";

/// Why a container's security context cannot be satisfied (`CreateContainerConfigError`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecurityError {
    /// `runAsNonRoot` is set, there is no `runAsUser`, and the image runs as root.
    #[error("container has runAsNonRoot and image will run as root")]
    ImageIsRoot,
    /// `runAsNonRoot` is set, and `runAsUser` is 0.
    #[error("container's runAsUser breaks non-root policy")]
    UserIsRoot,
    /// `runAsNonRoot` is set, and the image's user is a name, which cannot be verified.
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify user is \
         non-root"
    )]
    UserIsName {
        /// The image's user.
        user: String,
    },
    /// `supplementalGroupsPolicy` is `Strict`, and the user's primary group is known only inside the image.
    #[error(
        "supplementalGroupsPolicy Strict requires runAsGroup: the image does not specify its user's group"
    )]
    GroupIsUnknown,
    /// A `Localhost` AppArmor profile is named `unconfined`, which would disable AppArmor.
    #[error("there is no AppArmor profile named \"unconfined\"")]
    NoProfile,
}

/// Computes a container's security settings. `seccomp` is the content of its `Localhost` profile, if any.
///
/// # Errors
/// [`SecurityError`] if the container would violate `runAsNonRoot`, or its group cannot be determined.
pub fn security(
    spec: &PodSpec,
    container: &Container,
    image: &ImageInfo,
    seccomp: Option<String>,
) -> Result<Security, SecurityError> {
    let pod = spec.security_context.clone().unwrap_or_default();
    let own = container.security_context.clone().unwrap_or_default();
    let mut user = (own.run_as_user.or(pod.run_as_user), own.run_as_group.or(pod.run_as_group));
    if own.run_as_non_root.or(pod.run_as_non_root).unwrap_or(false) {
        check_not_root(user.0, &image.user)?;
    }
    if pod.supplemental_groups_policy.as_deref() == Some("Strict") {
        user = with_group(user, &image.user)?;
    }
    let capabilities = own.capabilities.unwrap_or_default();
    let mut groups = pod.supplemental_groups.unwrap_or_default();
    groups.extend(pod.fs_group);
    let app_armor = own.app_armor_profile.or(pod.app_armor_profile);
    let app_armor = app_armor.map(|profile| (profile.type_, profile.localhost_profile));
    let seccomp_kind = own.seccomp_profile.or(pod.seccomp_profile);
    let seccomp = seccomp_kind.map(|profile| (profile.type_, seccomp));
    let privileged = own.privileged.unwrap_or(false);
    // As in Kubernetes, a privileged container ignores seccomp and AppArmor profiles.
    let profile = |found: Option<(String, Option<String>)>| match found {
        Some((kind, custom)) if !privileged => profile(&kind, custom),
        Some(_) | None => Profile::Engine,
    };
    let app_armor = profile(app_armor);
    if matches!(&app_armor, Profile::Custom(name) if name == UNCONFINED) {
        return Err(SecurityError::NoProfile);
    }
    Ok(Security {
        run_as_user: user.0,
        run_as_group: user.1,
        supplemental_groups: groups,
        privileged,
        add_capabilities: names(capabilities.add),
        drop_capabilities: names(capabilities.drop),
        read_only_root: own.read_only_root_filesystem.unwrap_or(false),
        no_new_privileges: own.allow_privilege_escalation == Some(false),
        seccomp: profile(seccomp),
        app_armor,
        selinux: label(own.se_linux_options.or(pod.se_linux_options)),
        all_of_proc: own.proc_mount.as_deref() == Some("Unmasked"),
    })
}

/// The name of the container's `Localhost` seccomp profile, if it uses one.
#[must_use]
pub fn seccomp_file<'a>(spec: &'a PodSpec, container: &'a Container) -> Option<&'a str> {
    let own = container.security_context.as_ref();
    let own = own.and_then(|context| context.seccomp_profile.as_ref());
    let pod = spec.security_context.as_ref();
    let profile = own.or_else(|| pod.and_then(|context| context.seccomp_profile.as_ref()))?;
    let name = profile.localhost_profile.as_deref();
    if profile.type_ == "Localhost" { name } else { None }
}

fn profile(kind: &str, custom: Option<String>) -> Profile {
    match (kind, custom) {
        ("Unconfined", _) => Profile::Unconfined,
        ("Localhost", Some(custom)) => Profile::Custom(custom),
        _ => Profile::Engine,
    }
}

/// The SELinux label components that are set, as `name:value`.
fn label(options: Option<SELinuxOptions>) -> Vec<String> {
    let options = options.unwrap_or_default();
    let parts = [
        ("user", options.user),
        ("role", options.role),
        ("type", options.type_),
        ("level", options.level),
    ];
    let given = parts.into_iter().filter_map(|(name, value)| {
        let value = value.filter(|value| !value.is_empty())?;
        Some(format!("{name}:{value}"))
    });
    given.collect()
}

/// Ensures that the container's user has an explicit primary group. Without one, Docker adds the image's supplemental
/// groups, which `supplementalGroupsPolicy: Strict` forbids.
fn with_group(
    user: (Option<i64>, Option<i64>),
    image: &str,
) -> Result<(Option<i64>, Option<i64>), SecurityError> {
    match user {
        (_, Some(_)) => Ok(user),
        (None, None) if image.contains(':') => Ok(user),
        (None, None) if matches!(image, "" | "0" | "root") => Ok((Some(0), Some(0))),
        (Some(0), None) => Ok((Some(0), Some(0))),
        (Some(_) | None, None) => Err(SecurityError::GroupIsUnknown),
    }
}

fn names(list: Option<Vec<String>>) -> Vec<String> {
    list.unwrap_or_default()
        .into_iter()
        .map(|name| name.trim_start_matches("CAP_").to_owned())
        .collect()
}

fn check_not_root(run_as_user: Option<i64>, image_user: &str) -> Result<(), SecurityError> {
    match run_as_user {
        Some(0) => return Err(SecurityError::UserIsRoot),
        Some(_) => return Ok(()),
        None => {}
    }
    let user = image_user.split(':').next().unwrap_or("");
    match user.parse::<i64>() {
        Ok(0) => Err(SecurityError::ImageIsRoot),
        Ok(_) => Ok(()),
        Err(_) if user.is_empty() || user == "root" => Err(SecurityError::ImageIsRoot),
        Err(_) => Err(SecurityError::UserIsName { user: user.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::runtime::ImageSummary;

    #[test]
    fn root_is_refused_where_it_is_forbidden() {
        let name = || SecurityError::UserIsName { user: "app".into() };
        let cases = [
            ("a number in the pod", Some(1000), "", Ok(())),
            ("root in the pod", Some(0), "1000", Err(SecurityError::UserIsRoot)),
            ("a number in the image", None, "1000:1000", Ok(())),
            ("nobody in the image", None, "", Err(SecurityError::ImageIsRoot)),
            ("root in the image", None, "root", Err(SecurityError::ImageIsRoot)),
            ("zero in the image", None, "0:0", Err(SecurityError::ImageIsRoot)),
            ("a name in the image", None, "app", Err(name())),
        ];
        for (case, user, image, expected) in cases {
            assert_eq!(check_not_root(user, image), expected, "{case}");
        }
    }
    #[test]
    fn the_container_security_context_overrides_the_pods() {
        let kind = |kind: &str| json!({"type": kind, "localhostProfile": "a"});
        let cases = [
            // Columns: case name, pod security context, container security context, expected (seccomp, AppArmor)
            // profiles.
            ("nothing said", json!({}), json!({}), (Profile::Engine, Profile::Engine)),
            (
                "of the pod",
                json!({"seccompProfile": kind("Unconfined"), "appArmorProfile": kind("Localhost")}),
                json!({}),
                (Profile::Unconfined, Profile::Custom("a".into())),
            ),
            (
                "of both",
                json!({"seccompProfile": kind("Unconfined"), "appArmorProfile": kind("Unconfined")}),
                json!({"seccompProfile": kind("Localhost"), "appArmorProfile": kind("RuntimeDefault")}),
                (Profile::Custom("{}".into()), Profile::Engine),
            ),
            (
                "of a privileged container",
                json!({"seccompProfile": kind("Localhost")}),
                json!({"privileged": true}),
                (Profile::Engine, Profile::Engine),
            ),
        ];
        for (name, pod, own, expected) in cases {
            let spec = json!({"securityContext": pod, "containers": [{"name": "c", "securityContext": own}]});
            let spec: PodSpec = serde_json::from_value(spec).expect("a spec");
            let found =
                security(&spec, &spec.containers[0], &image("0"), Some("{}".into())).unwrap();
            assert_eq!((found.seccomp, found.app_armor), expected, "{name}");
        }
        let named = json!({"type": "Localhost", "localhostProfile": "unconfined"});
        let spec =
            json!({"securityContext": {"appArmorProfile": named}, "containers": [{"name": "c"}]});
        let spec: PodSpec = serde_json::from_value(spec).expect("a spec");
        let found = security(&spec, &spec.containers[0], &image("0"), None);
        assert_eq!(found, Err(SecurityError::NoProfile));
    }

    #[test]
    fn groups_of_the_image_are_left_out_if_the_pod_says_so() {
        let cases = [
            // Columns: case name, the pod's (user, group), the image's user, the (user, group) passed to Docker.
            ("both given", (Some(1), Some(2)), "", Ok((Some(1), Some(2)))),
            ("both in the image", (None, None), "1:2", Ok((None, None))),
            ("root", (Some(0), None), "app", Ok((Some(0), Some(0)))),
            ("root in the image", (None, None), "", Ok((Some(0), Some(0)))),
            (
                "a number without a group",
                (Some(1), None),
                "1:2",
                Err(SecurityError::GroupIsUnknown),
            ),
            ("a name in the image", (None, None), "app", Err(SecurityError::GroupIsUnknown)),
        ];
        for (name, user, image, expected) in cases {
            assert_eq!(with_group(user, image), expected, "{name}");
        }
    }

    fn image(user: &str) -> ImageInfo {
        let summary = ImageSummary { id: "i".into(), names: Vec::new(), size_bytes: 0 };
        ImageInfo { summary, user: user.into(), health_check: None, volumes: Vec::new() }
    }
}
