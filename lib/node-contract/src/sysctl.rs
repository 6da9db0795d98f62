//! Decides which sysctls a pod may set.

/// Sysctls that cannot affect other pods. Same list as in Kubernetes.
const SAFE_SYSCTLS: [&str; 14] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_notsent_lowat",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Whether a node whose `--allowed-unsafe-sysctls` are `granted` lets pods set a sysctl.
#[must_use]
pub fn allows_sysctl(granted: &[String], sysctl: &str) -> bool {
    // Sysctl names may use slashes instead of dots.
    let name = sysctl.replace('/', ".");
    SAFE_SYSCTLS.contains(&name.as_str())
        || granted.iter().any(|allowed| match allowed.strip_suffix('*') {
            Some(beginning) => name.starts_with(beginning),
            None => name == *allowed,
        })
}
