//! Reads the detailed counters behind the kubelet's metrics: cgroups v1 or v2, network interfaces and file systems.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use skiff_api::stats::{
    FileSystemStats, INTERFACES_MAX, InterfaceStats, PacketStats, ResourceStats,
};

use super::counters::{self, Read, field, group, read};

/// The counters of a running container, and the network interfaces that it sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerStats {
    /// The container's cgroup. `oom_kills` counts only the kills in this attempt.
    pub resources: ResourceStats,
    /// The interfaces of the container's network namespace, by name.
    pub interfaces: BTreeMap<String, InterfaceStats>,
}

/// How often a container has reached its limits since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitCounters {
    /// The scheduler's periods in which it was throttled.
    pub throttled_periods: u64,
    /// Its processes that were killed for lack of memory.
    pub oom_kills: u64,
}

/// Reads only a container's [`LimitCounters`]. `None` if `pid` is not in that container.
pub(crate) fn limits(id: &str, pid: i32) -> Option<LimitCounters> {
    limits_in(&read, id, &read(&format!("/proc/{pid}/cgroup"))?)
}

/// The cgroup file that makes the OOM killer end all of a container's processes together. Only cgroup v2 has it.
#[derive(Clone, Debug)]
pub(crate) struct OomGroup(PathBuf);

impl OomGroup {
    /// `None` if `pid` is not in that container, or if its cgroup has no such file.
    pub(crate) fn of(id: &str, pid: i32) -> Option<Self> {
        let groups = read(&format!("/proc/{pid}/cgroup"))?;
        let group = group(&groups, "", id)?;
        let file = PathBuf::from(format!("/sys/fs/cgroup{group}/memory.oom.group"));
        file.exists().then_some(Self(file))
    }

    /// Turns the setting on. Repeat this regularly: systemd owns the cgroup, and turns it off after a `daemon-reload`.
    pub(crate) fn enable(&self) {
        // The container may have just exited.
        std::fs::write(&self.0, "1").ok();
    }
}

fn limits_in(read: Read<'_>, id: &str, groups: &str) -> Option<LimitCounters> {
    let counter = |file, name| field(&cgroup_file(read, id, groups, file)?, name);
    let throttled = counter(CPU_STAT, "nr_throttled");
    let killed = counter(MEMORY_EVENTS, "oom_kill");
    throttled.or(killed).map(|_| LimitCounters {
        throttled_periods: throttled.unwrap_or(0),
        oom_kills: killed.unwrap_or(0),
    })
}

/// A cgroup's file: its controller and name in v1, and its name in v2.
type CgroupFile = [&'static str; 3];
const CPU_STAT: CgroupFile = ["cpu", "cpu.stat", "cpu.stat"];
const MEMORY_EVENTS: CgroupFile = ["memory", "memory.oom_control", "memory.events"];

fn cgroup_file(
    read: Read<'_>,
    id: &str,
    groups: &str,
    [controller, v1, v2]: CgroupFile,
) -> Option<String> {
    let in_hierarchy = |controller: &str, name: &str| {
        let group = group(groups, controller, id)?;
        read(&format!("/sys/fs/cgroup/{controller}{group}/{name}"))
    };
    in_hierarchy(controller, v1).or_else(|| in_hierarchy("", v2))
}

pub(crate) fn machine() -> ResourceStats {
    let found = counters::machine();
    ResourceStats {
        cpu_nanos: found.map(|found| found.cpu_nanos),
        working_set_bytes: found.map(|found| found.memory_bytes),
        ..ResourceStats::default()
    }
}

/// Reads a container's counters through its process. `None` if `pid` is not in that container.
pub(crate) fn container(id: &str, pid: i32) -> Option<ContainerStats> {
    Some(ContainerStats {
        resources: resources(&read, id, &read(&format!("/proc/{pid}/cgroup"))?)?,
        interfaces: interfaces(&read(&format!("/proc/{pid}/net/dev"))?),
    })
}

/// Measures the file system that contains `path`.
pub(crate) fn file_system(path: &Path) -> Option<FileSystemStats> {
    let found = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    Some(FileSystemStats {
        capacity_bytes: bytes(found.f_blocks),
        used_bytes: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
        available_bytes: bytes(found.f_bavail),
        inodes: found.f_files,
        inodes_free: found.f_ffree,
    })
}

fn resources(read: Read<'_>, id: &str, groups: &str) -> Option<ResourceStats> {
    let basic = counters::container_in(read, id, groups)?;
    let either = |file| cgroup_file(read, id, groups, file).unwrap_or_default();
    let cpu = either(CPU_STAT);
    let memory = either(["memory", "memory.stat", "memory.stat"]);
    let usage = either(["memory", "memory.usage_in_bytes", "memory.current"]);
    let events = either(MEMORY_EVENTS);
    let throttled_v2 = || Some(field(&cpu, "throttled_usec")?.saturating_mul(1000));
    Some(ResourceStats {
        cpu_nanos: Some(basic.cpu_nanos),
        cpu_periods: field(&cpu, "nr_periods"),
        throttled_periods: field(&cpu, "nr_throttled"),
        throttled_nanos: field(&cpu, "throttled_time").or_else(throttled_v2),
        working_set_bytes: Some(basic.memory_bytes),
        usage_bytes: usage.trim().parse().ok(),
        rss_bytes: field(&memory, "total_rss").or_else(|| field(&memory, "anon")),
        cache_bytes: field(&memory, "total_cache").or_else(|| field(&memory, "file")),
        oom_kills: field(&events, "oom_kill"),
    })
}

/// Parses `/proc/net/dev`, without the loopback interface.
fn interfaces(table: &str) -> BTreeMap<String, InterfaceStats> {
    let parse = |line: &str| {
        let (name, columns) = line.split_once(':')?;
        let columns: Vec<u64> =
            columns.split_whitespace().map(|column| column.parse().ok()).collect::<Option<_>>()?;
        let from = |first: usize| {
            let [bytes, packets, errors, dropped] = *columns.get(first..)?.first_chunk::<4>()?;
            Some(PacketStats { bytes, packets, errors, dropped })
        };
        let (received, sent) = (from(0)?, from(8)?);
        Some((name.trim().to_owned(), InterfaceStats { received, sent }))
    };
    // The kernel adds an unused device to every namespace for each tunnel module that is loaded, such as `sit0`.
    let is_listed = |(name, stats): &(String, InterfaceStats)| {
        name == "eth0" || (name != "lo" && *stats != InterfaceStats::default())
    };
    table.lines().filter_map(parse).filter(is_listed).take(INTERFACES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str) -> Option<String> {
        let text = match path.trim_start_matches("/sys/fs/cgroup/") {
            "cpuacct/docker/abc/cpuacct.usage" => "5000\n",
            "cpu/docker/abc/cpu.stat" => "nr_periods 9\nnr_throttled 4\nthrottled_time 3000\n",
            "memory/docker/abc/memory.usage_in_bytes" | "/docker-abc.scope/memory.current" => {
                "100\n"
            }
            "memory/docker/abc/memory.stat" => {
                "cache 1\nrss 1\ntotal_cache 40\ntotal_rss 60\ntotal_inactive_file 30\n"
            }
            "memory/docker/abc/memory.oom_control" => {
                "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"
            }
            "/docker-abc.scope/cpu.stat" => {
                "usage_usec 5\nnr_periods 9\nnr_throttled 4\nthrottled_usec 3\n"
            }
            "/docker-abc.scope/memory.stat" => "anon 60\nfile 40\ninactive_file 30\n",
            "/docker-abc.scope/memory.events" => "oom 7\noom_kill 2\noom_group_kill 0\n",
            _ => return None,
        };
        Some(text.to_owned())
    }

    #[test]
    fn both_versions_of_cgroups_give_the_same_counters() {
        let expected = ResourceStats {
            cpu_nanos: Some(5000),
            cpu_periods: Some(9),
            throttled_periods: Some(4),
            throttled_nanos: Some(3000),
            working_set_bytes: Some(70),
            usage_bytes: Some(100),
            rss_bytes: Some(60),
            cache_bytes: Some(40),
            oom_kills: Some(2),
        };
        for (groups, expected) in [
            ("4:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n0::/", Some(expected)),
            ("0::/docker-abc.scope", Some(expected)),
            ("0::/docker-other.scope", None),
        ] {
            assert_eq!(resources(&file, "abc", groups), expected, "{groups}");
            let limits = expected.map(|_| LimitCounters { throttled_periods: 4, oom_kills: 2 });
            assert_eq!(limits_in(&file, "abc", groups), limits, "{groups}");
        }
    }

    #[test]
    fn loopback_and_unused_interfaces_are_omitted() {
        let table = "Inter-|   Receive |  Transmit\n face |bytes packets|bytes packets\n\
            lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n\
            sit0: 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0\n\
            short: 1 2 3\n  eth0: 1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n";
        let found = interfaces(table);
        assert_eq!(found.keys().collect::<Vec<_>>(), ["eth0"]);
        let columns = |of: PacketStats| [of.bytes, of.packets, of.errors, of.dropped];
        assert_eq!(columns(found["eth0"].received), [1, 2, 3, 4]);
        assert_eq!(columns(found["eth0"].sent), [5, 6, 7, 8]);
    }
}
