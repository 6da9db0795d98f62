//! The reasons with which a node fails a pod that it has never run.

/// Why a node will never run a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection {
    /// It sets a sysctl that the node does not allow.
    Sysctl,
    /// It needs AppArmor, which the node lacks.
    AppArmor,
    /// It is for another operating system.
    OperatingSystem,
    /// It sets another field that the node cannot honour.
    Field,
}

impl Rejection {
    /// The pod's `status.reason`: the kubelet's, where it has one.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Sysctl => "SysctlForbidden",
            Self::AppArmor => "AppArmor",
            Self::OperatingSystem => "PodOSNotSupported",
            Self::Field => "Unsupported",
        }
    }

    /// The rejection that a pod's `status.reason` names.
    #[must_use]
    pub fn of_reason(reason: &str) -> Option<Self> {
        let all = [Self::Sysctl, Self::AppArmor, Self::OperatingSystem, Self::Field];
        all.into_iter().find(|rejection| rejection.reason() == reason)
    }
}
