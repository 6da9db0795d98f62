//! Reads the kernel's usage counters: `/proc` for the machine, cgroups v1 or v2 for containers.

/// `/proc/stat` counts hundredths of a second.
const TICK_NANOS: u64 = 10_000_000;

/// A function that reads a file; replaceable in tests.
pub(super) type Read<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn read(path: &str) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

pub(crate) fn machine() -> Option<Counters> {
    machine_in(&read)
}

/// Reads a container's counters through the cgroup of its process. `None` if `pid` is not in that container.
pub(crate) fn container(id: &str, pid: i32) -> Option<Counters> {
    container_in(&read, id, &read(&format!("/proc/{pid}/cgroup"))?)
}

/// Whether a process belongs to a container. The PID of a container that has exited may be in use again.
pub(crate) fn is_in_container(id: &str, pid: i32) -> bool {
    read(&format!("/proc/{pid}/cgroup")).is_some_and(|groups| groups.contains(id))
}

/// The machine's total and available memory in bytes. If the machine is itself a container, its limit counts.
pub(crate) fn memory() -> Option<(u64, u64)> {
    let info = read("/proc/meminfo")?;
    let total = field(&info, "MemTotal:")?.saturating_mul(1024);
    let available = field(&info, "MemAvailable:")?.saturating_mul(1024);
    let v1 = [
        "memory/memory.limit_in_bytes",
        "memory/memory.usage_in_bytes",
        "memory/memory.stat",
        "total_",
    ];
    let v2 = ["memory.max", "memory.current", "memory.stat", ""];
    let file = |name: &str| read(&format!("/sys/fs/cgroup/{name}"));
    let number = |name: &str| file(name)?.trim().parse::<u64>().ok();
    let limited = [v1, v2].into_iter().find_map(|[limit, usage, stat, prefix]| {
        let limit = number(limit).filter(|limit| *limit < total)?;
        let stat = file(stat)?;
        let cache = field(&stat, &format!("{prefix}active_file"))?
            + field(&stat, &format!("{prefix}inactive_file"))?;
        Some((limit, (limit + cache).saturating_sub(number(usage)?).min(available)))
    });
    limited.or(Some((total, available)))
}

fn machine_in(read: Read<'_>) -> Option<Counters> {
    let (stat, memory) = (read("/proc/stat")?, read("/proc/meminfo")?);
    // Sum the columns user, nice, system, irq and softirq.
    let busy =
        [1, 2, 3, 6, 7].map(|column| stat.split_whitespace().nth(column)?.parse::<u64>().ok());
    let busy_ticks = busy.into_iter().sum::<Option<u64>>()?;
    let used_kib = field(&memory, "MemTotal:")?.saturating_sub(field(&memory, "MemAvailable:")?);
    Some(Counters {
        cpu_nanos: busy_ticks.saturating_mul(TICK_NANOS),
        memory_bytes: used_kib.saturating_mul(1024),
    })
}

pub(super) fn container_in(read: Read<'_>, id: &str, groups: &str) -> Option<Counters> {
    let file = |controller, name| {
        let group = group(groups, controller, id)?;
        read(&format!("/sys/fs/cgroup/{controller}{group}/{name}"))
    };
    let number = |controller, name| file(controller, name)?.trim().parse::<u64>().ok();
    let (cpu_nanos, memory, cache) = match number("cpuacct", "cpuacct.usage") {
        Some(nanos) => (
            nanos,
            number("memory", "memory.usage_in_bytes")?,
            field(&file("memory", "memory.stat")?, "total_inactive_file")?,
        ),
        None => (
            field(&file("", "cpu.stat")?, "usage_usec")?.saturating_mul(1000),
            number("", "memory.current")?,
            field(&file("", "memory.stat")?, "inactive_file")?,
        ),
    };
    Some(Counters { cpu_nanos, memory_bytes: memory.saturating_sub(cache) })
}

/// The container's cgroup path for a controller; pass an empty name for cgroups v2. The process itself may be in a
/// child cgroup.
pub(super) fn group<'a>(groups: &'a str, controller: &str, id: &str) -> Option<&'a str> {
    let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, path) =
        lines.find(|(controllers, _)| controllers.split(',').any(|part| part == controller))?;
    let (_, rest) = path.split_once(id)?;
    path.strip_suffix(rest.trim_start_matches(|letter| letter != '/'))
}

/// The number that follows `name` in whitespace-separated text.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    text.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
}

/// The kernel's usage counters for a machine or a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counters {
    /// Cumulative CPU time, in nanoseconds.
    pub cpu_nanos: u64,
    /// The memory working set, in bytes.
    pub memory_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str) -> Option<String> {
        let text = match path.trim_start_matches("/sys/fs/cgroup/") {
            "/proc/stat" => "cpu  1 2 3 900 900 4 5 900 0 0\ncpu0 1",
            "/proc/meminfo" => "MemTotal: 10 kB\nMemFree: 1 kB\nMemAvailable: 7 kB\n",
            "cpuacct/docker/abc/cpuacct.usage" => "5\n",
            "memory/docker/abc/memory.usage_in_bytes" => "100\n",
            "memory/docker/abc/memory.stat" => "inactive_file 1\ntotal_inactive_file 30\n",
            "/s/docker-abc.scope/cpu.stat" => "usage_usec 7\nuser_usec 1\n",
            "/s/docker-abc.scope/memory.current" => "200\n",
            "/s/docker-abc.scope/memory.stat" => "active_file 1\ninactive_file 50\n",
            _ => return None,
        };
        Some(text.to_owned())
    }

    #[test]
    fn counters_are_read_from_either_version_of_cgroups() {
        let pair = |found: Counters| (found.cpu_nanos, found.memory_bytes);
        for (groups, expected) in [
            ("4:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n0::/", Some((5, 70))),
            ("0::/s/docker-abc.scope", Some((7000, 150))),
            ("0::/s/docker-abc.scope/init.scope", Some((7000, 150))),
            ("0::/s/docker-other.scope", None),
        ] {
            assert_eq!(container_in(&file, "abc", groups).map(pair), expected, "{groups}");
        }
        assert_eq!(machine_in(&file).map(pair), Some((150_000_000, 3072)));
    }
}
