//! The descriptions of built-in types and their fields, which `kubectl explain` prints. They are compressed in the
//! binary, and unpacked only for the duration of a request. `cargo xtask schema` regenerates them.

use std::collections::HashMap;
use std::io::Read as _;

use flate2::read::GzDecoder;

/// Names and descriptions in turn, each followed by a zero byte. The texts are Kubernetes', under the Apache License 2.0.
static COMPRESSED: &[u8] = include_bytes!("descriptions.gz");

/// Descriptions by the name of a type, such as `core.v1.Pod`, or of a field, such as `core.v1.Pod.spec`.
pub(super) type Descriptions<'t> = HashMap<&'t str, &'t str>;

/// Calls `work` with all descriptions.
pub(super) fn with<T>(work: impl FnOnce(Descriptions<'_>) -> T) -> T {
    let mut table = String::new();
    if let Err(error) = GzDecoder::new(COMPRESSED).read_to_string(&mut table) {
        tracing::error!(%error, "cannot unpack the descriptions of fields");
    }
    let mut parts = table.split('\0');
    work(std::iter::from_fn(|| Some((parts.next()?, parts.next()?))).collect())
}
