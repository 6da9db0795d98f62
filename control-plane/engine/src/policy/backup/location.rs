//! Parses the location of a repository. No accepted location leads outside its bucket or directory.

use std::str::FromStr;

use skiff_api::volume::is_directory_name;

use crate::object::names;

/// Where a repository is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// `s3://BUCKET[/PREFIX]`, as a whole.
    S3(String),
    /// `node/NODE[/NAME]`.
    Node {
        /// The node's name.
        node: String,
        /// The directory below `repositories/` in the agent's data directory.
        name: String,
    },
}

/// A text is not a [`Location`].
#[derive(Debug, thiserror::Error)]
#[error("must be s3://BUCKET[/PREFIX] or node/NODE[/NAME]")]
pub struct InvalidLocation;

impl FromStr for Location {
    type Err = InvalidLocation;

    fn from_str(text: &str) -> Result<Self, InvalidLocation> {
        let text = text.trim_end_matches('/');
        let is_part =
            |part: &&str| !matches!(*part, "" | "." | "..") && !part.contains(char::is_control);
        let (node, name) = match *text.split('/').collect::<Vec<_>>() {
            ["s3:", "", bucket, ref prefix @ ..]
                if names::config_key(bucket).is_empty() && prefix.iter().all(is_part) =>
            {
                return Ok(Self::S3(text.into()));
            }
            ["node", node] => (node, "default"),
            ["node", node, name] => (node, name),
            _ => return Err(InvalidLocation),
        };
        if !names::dns_subdomain(node).is_empty() || !is_directory_name(name) {
            return Err(InvalidLocation);
        }
        Ok(Self::Node { node: node.into(), name: name.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_has_one_spelling_and_no_relative_parts() {
        let parse = |text: &str| text.parse::<Location>().ok();
        let same = [
            ("s3://bucket/", "s3://bucket"),
            ("s3://bucket/a b/c/", "s3://bucket/a b/c"),
            ("node/n1.example/default", "node/n1.example"),
            ("node/n1/weekly/", "node/n1/weekly"),
        ];
        for (first, other) in same {
            assert_eq!(parse(first).unwrap(), parse(other).unwrap());
        }
        for text in [
            "s3://",
            "s3://bucket//a",
            "s3://bucket/../other",
            "s3://../a",
            "node/..",
            "node/n1/..",
            "node/n1/a/b",
            "/srv/backup",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
