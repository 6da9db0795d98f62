//! The resource limits of a process that a Compose service may set.

/// The limits that Docker leaves unlimited or nearly so, which any container may therefore set.
const FREE: [&str; 10] =
    ["core", "cpu", "data", "fsize", "locks", "nofile", "nproc", "rss", "rttime", "stack"];

/// The limits that protect the node, each with the capability that overrides it anyway.
const GUARDED: [(&str, &str); 5] = [
    ("memlock", "IPC_LOCK"),
    ("msgqueue", "SYS_RESOURCE"),
    ("nice", "SYS_NICE"),
    ("rtprio", "SYS_NICE"),
    ("sigpending", "SYS_RESOURCE"),
];

/// What a container needs in order to set a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Any container may set it.
    Nothing,
    /// It must add this capability, or be privileged. Pod Security checks both.
    Capability(&'static str),
}

/// `None` if Docker has no limit of this name.
#[must_use]
pub fn requirement(name: &str) -> Option<Requirement> {
    let guarded = GUARDED.iter().find(|(own, _)| *own == name);
    let guarded = guarded.map(|(_, capability)| Requirement::Capability(capability));
    guarded.or(FREE.contains(&name).then_some(Requirement::Nothing))
}
