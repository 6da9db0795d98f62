//! Determines the command and snapshot format that the cluster writes, so that servers of different versions can run
//! side by side during an upgrade. Does no I/O.

use serde::{Deserialize, Serialize};

use super::Members;

/// The newest format that this version reads and writes.
pub const FORMAT: u16 = skiff_engine::FORMAT;
/// The oldest format that this version writes: that of the previous release. It reads all earlier ones.
pub const FORMAT_OLDEST: u16 = 12;

/// The range of formats that a server reads and writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Formats {
    /// The oldest supported format.
    pub oldest: u16,
    /// The newest supported format.
    pub newest: u16,
}

/// The range that this version supports.
impl Default for Formats {
    fn default() -> Self {
        Self { oldest: FORMAT_OLDEST, newest: FORMAT }
    }
}

/// The format that the cluster writes: the newest that all its servers support. The store refuses proposals that need a
/// newer one.
#[must_use]
pub fn write_format(members: &Members) -> u16 {
    // An earlier format is only a stored entry, which its server replaces when it starts.
    members.values().map(|member| member.format.max(FORMAT_OLDEST)).min().unwrap_or(FORMAT)
}

/// Checks that a server that supports `formats` can be a member of the cluster.
///
/// # Errors
/// A message that says which servers to upgrade.
pub fn check(members: &Members, formats: Formats) -> Result<(), String> {
    let written = write_format(members);
    let Formats { oldest, newest } = formats;
    if oldest > newest {
        return Err(format!(
            "the server reports an invalid range of formats: {oldest} to {newest}"
        ));
    }
    if newest < written {
        return Err(format!(
            "this server supports formats up to {newest}, but the cluster writes format {written}; \
                 upgrade it to the version of the other servers"
        ));
    }
    if oldest > written {
        return Err(format!(
            "this server requires format {oldest} or newer, but the cluster writes format {written}; \
                 upgrade the other servers first"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::Member;
    use super::*;

    fn cluster(formats: &[u16]) -> Members {
        let ids = 1_u64..;
        let members = ids.zip(formats).map(|(id, format)| {
            let member =
                Member { id, name: format!("s{id}"), address: format!("s{id}:1"), format: *format };
            (id, member)
        });
        members.collect()
    }

    #[test]
    fn the_oldest_server_limits_the_format() {
        let cases: [(&str, &[u16], u16); 6] = [
            ("nobody is known yet", &[], FORMAT),
            ("all are old", &[12, 12, 12], 12),
            ("one is still old", &[13, 12, 13], 12),
            ("all are new", &[13, 13, 13], 13),
            ("one is newer than the rest", &[13, 14, 13], 13),
            ("entries of an earlier release", &[0, 8], FORMAT_OLDEST),
        ];
        for (name, formats, expected) in cases {
            assert_eq!(write_format(&cluster(formats)), expected, "{name}");
        }
    }

    /// Columns: case name, formats of the current servers, (oldest, newest) format of the joining server, expected
    /// error text.
    type Case = (&'static str, &'static [u16], (u16, u16), Option<&'static str>);

    #[test]
    fn a_server_joins_if_it_understands_what_is_written() {
        let cases: [Case; 6] = [
            ("the same version", &[12, 12], (12, 12), None),
            ("a newer one that still writes the old", &[12, 12], (12, 13), None),
            ("an old one while an old one is in", &[13, 12], (12, 12), None),
            ("an old one among new ones", &[13, 13], (12, 12), Some("upgrade it")),
            (
                "a new one that forgot the old",
                &[12],
                (13, 14),
                Some("upgrade the other servers first"),
            ),
            ("nonsense", &[12], (14, 13), Some("invalid range")),
        ];
        for (name, formats, (oldest, newest), expected) in cases {
            let refused = check(&cluster(formats), Formats { oldest, newest }).err();
            assert_eq!(refused.is_some(), expected.is_some(), "{name}");
            let words = refused.unwrap_or_default();
            assert!(words.contains(expected.unwrap_or("")), "{name}: {words}");
        }
    }
}
