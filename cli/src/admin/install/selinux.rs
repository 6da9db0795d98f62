//! What an installation needs where SELinux is enabled. systemd moves a service out of its own, restricted domain only
//! if the binary is labelled as a program. Never changes a label or the policy.

use std::path::Path;

use skiff_util::layout::{self, Role};

use super::checks::Check;
use super::checks::Outcome::{Passed, Unknown, Warning};

const NAME: &str = "selinux";
/// The file types that lead to the domain `unconfined_service_t` in the policy of Fedora and RHEL.
const PROGRAM_TYPES: [&str; 2] = ["bin_t", "usr_t"];
/// Maximum length of a label, in bytes.
const LABEL_MAX: usize = 256;

/// Whether SELinux is enforcing or permissive.
pub(super) fn is_enabled() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

/// Checks the labels of the services' binaries.
pub(super) fn check() -> Option<Check> {
    let links = Role::ALL.into_iter().map(Role::link);
    let labels = links.filter(|link| link.exists()).map(|link| label(&link));
    is_enabled().then(|| judge(&labels.collect::<Vec<_>>()))
}

fn label(path: &Path) -> Option<String> {
    let mut buffer = [0; LABEL_MAX];
    let length = rustix::fs::getxattr(path, "security.selinux", &mut buffer[..]).ok()?;
    Some(String::from_utf8_lossy(buffer.get(..length)?).into_owned())
}

/// A label has the form `USER:ROLE:TYPE:LEVEL`, and is `None` if it cannot be read.
fn judge(labels: &[Option<String>]) -> Check {
    let types =
        labels.iter().map(|label| Some(label.as_ref()?.split(':').nth(2)?.trim_end_matches('\0')));
    let Some(types) = types.collect::<Option<Vec<_>>>() else {
        return Unknown.of(NAME, "cannot read the SELinux label of Skiff's binary");
    };
    let wrong = types.iter().find(|found| !PROGRAM_TYPES.contains(found));
    match (wrong, types.first()) {
        (Some(found), _) => Warning.of(
            NAME,
            format!(
                "SELinux restricts the services, because their binary is labelled {found}; run `chcon -RH -t bin_t {}`, \
                 and restart them",
                layout::VERSIONS
            ),
        ),
        (None, Some(found)) => Passed.of(NAME, format!("the binary is labelled {found}")),
        (None, None) => Unknown.of(
            NAME,
            "Skiff is not tested with SELinux; after the installation, `skiff doctor` checks the binary's label",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_binary_that_is_labelled_as_a_program_passes() {
        let label = |kind| Some(format!("unconfined_u:object_r:{kind}:s0\0"));
        let cases = [
            ("not installed", vec![], Unknown),
            ("programs", vec![label("bin_t"), label("usr_t")], Passed),
            ("a library", vec![label("bin_t"), label("lib_t")], Warning),
            ("unreadable", vec![label("bin_t"), None], Unknown),
        ];
        for (name, labels, expected) in cases {
            assert_eq!(judge(&labels).outcome, expected, "{name}");
        }
    }
}
