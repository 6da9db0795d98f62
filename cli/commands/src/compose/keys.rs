//! The keys that Compose has, in the mappings where a misspelt one would lose a volume or publish a port.

const OF_SERVICE: &str = "annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs \
    container_name cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset \
    credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint \
    env_file environment expose extends external_links extra_hosts gpus group_add healthcheck hostname image init ipc \
    isolation label_file labels links logging mac_address mem_limit mem_reservation mem_swappiness memswap_limit models \
    network_mode networks oom_kill_disable oom_score_adj pid pids_limit platform ports post_start pre_start pre_stop \
    privileged profiles provider pull_policy pull_refresh_after read_only restart runtime scale secrets security_opt \
    shm_size stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits umask use_api_socket user \
    userns_mode uts volumes volumes_from working_dir";
const OF_PORT: &str = "app_protocol host_ip mode name protocol published target";
const OF_MOUNT: &str = "bind consistency image read_only source target tmpfs type volume";
const OF_VOLUME: &str = "driver driver_opts external labels name";

/// Whether Docker Compose refuses the key at this path. Those of other mappings count as known.
pub(super) fn is_unknown(path: &[&str]) -> bool {
    let (known, key) = match path {
        ["services", _, key] => (OF_SERVICE, key),
        ["services", _, "ports", key] => (OF_PORT, key),
        ["services", _, "volumes", key] => (OF_MOUNT, key),
        ["volumes", _, key] => (OF_VOLUME, key),
        _ => return false,
    };
    known.split(' ').all(|name| name != *key)
}
