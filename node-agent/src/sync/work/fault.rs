//! The codes for the Events of failed actions. They follow from an error's type, never from its message.

use skiff_api::fault::{Fault, PullFault, StartFault};

use crate::pod::DesiredPod;
use crate::pod::container_config::SecurityError;
use crate::pod::env::EnvError;
use crate::pod::transient::FailureKind;
use crate::volumes::{ContentError, Unusable, VolumeError};

/// The code of a failed step: that of its error, or else the step's general one.
pub(super) fn of_step(
    pod: &DesiredPod,
    kind: FailureKind,
    of_error: Option<Fault>,
) -> Option<Fault> {
    // The agent's own files, such as `hosts`, fail like volumes.
    let is_own_file = matches!(&of_error, Some(Fault::Mount { volume }) if pod.volumes().all(|own| own.name != *volume));
    let general = match kind {
        FailureKind::Image => Some(Fault::Pull(PullFault::Other)),
        FailureKind::Sandbox
        | FailureKind::Lease
        | FailureKind::Config
        | FailureKind::Create
        | FailureKind::Run => Some(Fault::Start(StartFault::Other)),
        FailureKind::PostStart => Some(Fault::PostStartHook),
        FailureKind::Unsupported(_)
        | FailureKind::Volume
        | FailureKind::Network
        | FailureKind::Predecessor
        | FailureKind::ImageName
        | FailureKind::ImageNever => None,
    };
    of_error.filter(|_| !is_own_file).or(general)
}

pub(super) fn of_env(error: &EnvError) -> Option<Fault> {
    match error {
        EnvError::Missing { name, .. } | EnvError::NoKey { name, .. } => {
            Some(Fault::ConfigMissing { name: name.clone() })
        }
        EnvError::NotText { .. }
        | EnvError::Field { .. }
        | EnvError::TooLarge
        | EnvError::NoSource { .. } => None,
    }
}

pub(super) fn of_security(error: &SecurityError) -> Option<Fault> {
    match error {
        SecurityError::ImageIsRoot
        | SecurityError::UserIsRoot
        | SecurityError::UserIsName { .. } => Some(Fault::Start(StartFault::RunsAsRoot)),
        SecurityError::GroupIsUnknown | SecurityError::NoProfile => None,
    }
}

pub(super) fn of_volume(error: &VolumeError) -> Option<Fault> {
    match error {
        VolumeError::Content {
            source: ContentError::Missing { name, .. } | ContentError::NoKey { name, .. },
            ..
        } => Some(Fault::ConfigMissing { name: name.clone() }),
        VolumeError::Disk { volume, source, .. } if Unusable::is(source) => {
            Some(Fault::DataUnusable { volume: volume.clone() })
        }
        VolumeError::Content { volume, .. }
        | VolumeError::Disk { volume, .. }
        | VolumeError::HostPath { volume, .. }
        | VolumeError::Unsupported { volume }
        | VolumeError::Unknown { volume }
        | VolumeError::Outside { volume, .. }
        | VolumeError::Driver { volume }
        | VolumeError::Propagation { volume } => Some(Fault::Mount { volume: volume.clone() }),
        VolumeError::NoValue { .. }
        | VolumeError::Absolute { .. }
        | VolumeError::Backsteps { .. } => None,
    }
}
