//! Allocates host devices, each exclusively to one container. Does no I/O and keeps no state: container labels record
//! which devices are in use.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use skiff_api::k8s_openapi::api::core::v1::Container;
use skiff_api::quantity;

/// A host device that one container can use exclusively.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Device {
    /// The extended resource name that pods request, such as `example.com/camera`.
    pub resource: String,
    /// The device on the host.
    pub part: HostDevice,
}

/// Identifies a device on the host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostDevice {
    /// A file under `/dev`, which appears at the same path in the container.
    Path(PathBuf),
    /// A GPU that Docker passes through with its driver, by index or UUID.
    Gpu(String),
}

/// The format used in the flag and in container labels: `example.com/camera=/dev/video0`, `nvidia.com/gpu=gpu:0`.
impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.part {
            HostDevice::Path(path) => write!(f, "{}={}", self.resource, path.display()),
            HostDevice::Gpu(id) => write!(f, "{}=gpu:{id}", self.resource),
        }
    }
}

impl FromStr for Device {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (resource, part) = text.split_once('=').unwrap_or((text, ""));
        let is_own = |(domain, name): (&str, &str)| {
            domain.contains('.') && !domain.ends_with("kubernetes.io") && !name.is_empty()
        };
        if !resource.split_once('/').is_some_and(is_own) {
            return Err("must begin with a resource name such as example.com/camera");
        }
        let part = match part.strip_prefix("gpu:") {
            Some(id) if !id.is_empty() => HostDevice::Gpu(id.to_owned()),
            _ if part.starts_with("/dev/") => HostDevice::Path(part.into()),
            Some(_) | None => {
                return Err("must name a path below /dev, or a GPU such as gpu:0");
            }
        };
        Ok(Self { resource: resource.to_owned(), part })
    }
}

/// Counts the devices by resource name.
#[must_use]
pub fn count(devices: &[Device]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for device in devices {
        *counts.entry(device.resource.as_str()).or_default() += 1;
    }
    counts
}

/// The number of devices that a container requests, by resource name.
#[must_use]
pub fn wanted(container: &Container) -> BTreeMap<&str, usize> {
    let resources = container.resources.as_ref();
    let limits = resources.and_then(|resources| resources.limits.as_ref());
    let named = limits.into_iter().flatten().filter_map(|(name, amount)| {
        let amount = quantity::units(&amount.0).ok()?;
        let amount = usize::try_from(amount).ok().filter(|amount| *amount > 0)?;
        name.contains('/').then_some((name.as_str(), amount))
    });
    named.collect()
}

/// Selects free devices to satisfy `wanted`.
///
/// # Errors
/// Not enough devices are free. The message uses Kubernetes' wording.
pub fn choose(
    all: &[Device],
    taken: &[Device],
    wanted: &BTreeMap<&str, usize>,
) -> Result<Vec<Device>, String> {
    let mut chosen = Vec::new();
    for (resource, amount) in wanted {
        let free: Vec<&Device> = all
            .iter()
            .filter(|device| device.resource == **resource && !taken.contains(device))
            .collect();
        if free.len() < *amount {
            return Err(format!(
                "Allocate failed due to requested number of devices unavailable for {resource}. \
                 Requested: {amount}, Available: {}",
                free.len()
            ));
        }
        chosen.extend(free.into_iter().take(*amount).cloned());
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(text: &str) -> Vec<Device> {
        text.split_whitespace().map(|device| device.parse().expect("a device")).collect()
    }

    #[test]
    fn a_device_is_read_as_it_is_written() {
        let cases = [
            ("example.com/camera=/dev/video0", true),
            ("nvidia.com/gpu=gpu:0", true),
            ("nvidia.com/gpu=gpu:", false),
            ("camera=/dev/video0", false),
            ("kubernetes.io/camera=/dev/video0", false),
            ("example.com/camera=/etc", false),
            ("example.com/camera", false),
        ];
        for (text, is_right) in cases {
            let device = text.parse::<Device>();
            assert_eq!(
                device.as_ref().map(ToString::to_string).ok(),
                is_right.then(|| text.to_owned())
            );
        }
    }

    #[test]
    fn a_device_is_not_allocated_twice() {
        let all = devices("a.b/c=/dev/1 a.b/c=/dev/2 a.b/d=/dev/3");
        let cases = [
            // Columns: case name, devices already allocated, requested resources, devices chosen.
            ("nothing is wanted", "", vec![], Some("")),
            ("the first one", "", vec![("a.b/c", 1)], Some("a.b/c=/dev/1")),
            ("the next one", "a.b/c=/dev/1", vec![("a.b/c", 1)], Some("a.b/c=/dev/2")),
            (
                "two kinds",
                "",
                vec![("a.b/c", 2), ("a.b/d", 1)],
                Some("a.b/c=/dev/1 a.b/c=/dev/2 a.b/d=/dev/3"),
            ),
            ("more than are free", "a.b/c=/dev/1", vec![("a.b/c", 2)], None),
            ("what is not there", "", vec![("a.b/e", 1)], None),
        ];
        for (name, taken, wanted, expected) in cases {
            let chosen = choose(&all, &devices(taken), &wanted.into_iter().collect());
            assert_eq!(chosen.ok(), expected.map(devices), "{name}");
        }
    }
}
