//! Rules about a container's limits on memory, CPU and disk space.

use skiff_api::finding::{Cause, Finding};
use skiff_api::json::{at, text};
use skiff_api::observation::Span;
use skiff_api::quantity;
use skiff_objects::Volume;

use super::Container;
use crate::environment::{Backing, Mount};
use crate::output::{Complaint, Output, paths};
use crate::problem::{Problem, edit};
use crate::rules::claims::enlargement;
use crate::text::{listed, only};
use skiff_api::quantity::size;

const MEMORY: &str = "/resources/limits/memory";
const CPU: &str = "/resources/limits/cpu";
const SHARED_MEMORY: &str = "/dev/shm";
/// The share of the time from which throttling is a problem.
const THROTTLED_PERCENT: u8 = 75;
/// A node looks for killed processes every ten seconds.
const KILL_NOTICED_MILLIS: i64 = 12_000;
/// With less free space, a volume explains any error. Programs have many words for a failed write.
const FREE_BYTES_MIN: u64 = 128 << 10;

impl Container<'_> {
    /// A running container that its node has seen reach a limit, lately or during `span`.
    pub(super) fn limited(&self, span: Option<Span>) -> Option<Problem> {
        let pod = self.pod;
        let health = pod.rules.node_health(pod.object.pod()?.node.as_ref()?)?;
        let own = health.limited.iter().find(|limited| {
            limited.pod == pod.object.meta().uid.as_str() && limited.container == self.name
        })?;
        let was_killed_then = span.zip(own.oom_killed_millis).is_some_and(|(span, noticed)| {
            (span.from..span.until + KILL_NOTICED_MILLIS).contains(&noticed)
        });
        if own.oom_kills > 0 || was_killed_then {
            let what = "has lost a process to the OOM killer.";
            let symptom = Finding { since: None, ..self.symptom(Cause::OutOfMemory, what) };
            let problem =
                self.out_of_memory("keeps running, but a process in it was killed for exceeding");
            return Some(problem.seen(&symptom.evidence).causing(symptom));
        }
        // Batch work is expected to use all that it is given.
        if own.throttled_percent < THROTTLED_PERCENT
            || pod.value.spec().restart_policy() != "Always"
        {
            return None;
        }
        Some(self.throttled().seen(format!(
            "Pod {} has reached the limit in {}% of the recent periods.",
            pod.name(),
            own.throttled_percent
        )))
    }

    /// Adds its limits, and the free space of its volumes.
    pub(super) fn with_limits(&self, mut problem: Problem) -> Problem {
        let limits = [("memory", MEMORY), ("CPU", CPU)]
            .into_iter()
            .filter_map(|(name, field)| Some(format!("{name} {}", at(self.spec, field).as_str()?)));
        let environment = self.environment();
        let volumes = environment.mounts.iter().filter_map(|mount| {
            let usage = environment.started_with.as_ref()?.volumes.get(&mount.name)?;
            let [free, total] = [usage.available_bytes, usage.capacity_bytes].map(size);
            Some(format!("{} has {free} of {total} free", mount.path))
        });
        let all: Vec<_> = limits.chain(volumes).collect();
        if !all.is_empty() && problem.sources.contains(self.pod.source.key()) {
            problem.limits = Some(listed(all));
        }
        problem
    }

    pub(super) fn throttled(&self) -> Problem {
        let pod = self.pod;
        let limit = text(self.spec, CPU);
        let raised = quantity::millicores(limit)
            .ok()
            .map(|old| quantity::format_millicores(old.saturating_mul(4)));
        let problem =
            self.at(Cause::CpuThrottled, CPU, &format!("is throttled by its CPU limit of {limit}"));
        let problem = problem
            .seen_all(pod.defaulted(&self.field(CPU)))
            .fix(pod.advise("Raise or remove the limit"));
        problem.or_try(raised.and_then(|limit| self.set(CPU, limit).untestable()))
    }

    /// `what` is followed by "its memory limit".
    pub(super) fn out_of_memory(&self, what: &str) -> Problem {
        let pod = self.pod;
        let limit = text(self.spec, MEMORY);
        if limit.is_empty() {
            let problem = self.at(
                Cause::OutOfMemory,
                MEMORY,
                "has no memory limit, and was hit when its node or pod ran out of memory",
            );
            return problem.fix("Find what uses the memory: skiff top pod -A --sort-by memory");
        }
        let environment = self.environment();
        let in_memory = environment.mounts.iter().filter(|mount| {
            Volume::of(at(&pod.value, &mount.volume)).empty_dir().medium() == "Memory"
        });
        let variables = environment
            .variables
            .values()
            .filter(|variable| !variable.is_secret())
            .filter_map(|variable| variable.value.as_ref());
        let mut words = variables
            .chain(environment.arguments.iter().map(|(word, _)| word))
            .flat_map(|line| line.split(' '));
        let heap =
            words.find(|word| word.starts_with("-Xmx") || word.starts_with("--max-old-space-size"));
        let is_tiny = quantity::units(limit).is_ok_and(|bytes| bytes < 1 << 20);
        let mut problem =
            self.at(Cause::OutOfMemory, MEMORY, &format!("{what} its memory limit of {limit}"));
        let related = [
            pod.defaulted(&self.field(MEMORY)),
            in_memory
                .map(|mount| {
                    format!(
                        "The files in its volume {} count as memory, because its medium is Memory.",
                        mount.name
                    )
                })
                .next(),
            heap.map(|flag| format!("Its heap may grow to {flag}.")),
            is_tiny
                .then(|| "That is less than a megabyte; the unit for megabytes is Mi.".to_owned()),
        ];
        problem.summary.extend(related.into_iter().flatten().map(|line| format!(" {line}")));
        problem
            .fix(pod.advise("Give it more memory, or make it use less"))
            .or_try(pod.enlarge(&self.field(MEMORY), 2).filter(|_| !is_tiny))
    }

    /// Blames a volume if the path lies in it, if it is measured as full, or if it is the only one.
    pub(super) fn full_volume(&self, output: &Output) -> Option<Problem> {
        let environment = self.environment();
        let mut mounts = environment.mounts.iter();
        let filled = |mount| self.filled(mount).seen_all(self.shortage(mount));
        let Some(line) = output.about(Complaint::NoSpace) else {
            let volumes = &environment.started_with.as_ref()?.volumes;
            let is_full = |mount: &&Mount| {
                volumes.get(&mount.name).is_some_and(|usage| usage.available_bytes < FREE_BYTES_MIN)
            };
            return mounts.find(|mount| output.has_error() && is_full(mount)).map(filled);
        };
        let named = paths(line).find_map(|path| environment.mount_of(path));
        if let Some(mount) = named.or_else(|| mounts.find(|mount| self.shortage(mount).is_some())) {
            return Some(filled(mount));
        }
        let mut words = environment.arguments.iter().map(|(word, _)| word.as_str()).chain([line]);
        if !words.any(|word| word.contains(SHARED_MEMORY) || word.contains("shared memory")) {
            // A program frees what it could not finish, and names files relative to its data.
            let is_writable =
                |mount: &&Mount| matches!(mount.backing, Backing::Claim(_) | Backing::EmptyDir);
            let mount = only(environment.mounts.iter().filter(is_writable));
            return if paths(line).next().is_none() { mount.map(filled) } else { None };
        }
        let problem = self.at(
            Cause::SharedMemoryFull,
            "/volumeMounts",
            "has filled /dev/shm, which has only 64 MiB",
        );
        let advice = self.pod.advise("Mount an emptyDir with the medium Memory at /dev/shm");
        Some(problem.fix(advice).guessed())
    }

    /// What a volume's file system has run out of.
    fn shortage(&self, mount: &Mount) -> Option<String> {
        let usage = self.environment().started_with.as_ref()?.volumes.get(&mount.name)?;
        if usage.inodes > 0 && usage.inodes_free < 2 {
            return Some(format!("Its file system has used all of its {} inodes.", usage.inodes));
        }
        let is_full = usage.available_bytes <= usage.capacity_bytes / 50;
        is_full.then(|| {
            format!(
                "Its file system has {} of {} free.",
                size(usage.available_bytes),
                size(usage.capacity_bytes)
            )
        })
    }

    fn filled(&self, mount: &Mount) -> Problem {
        let pod = self.pod;
        let summary = format!("The {} at {} is full.", mount.title(), mount.path);
        let limit = format!("{}/emptyDir/sizeLimit", mount.volume);
        match &mount.backing {
            Backing::Claim(key) => {
                let advice = edit("Enlarge it, or free space on the node of a local volume", key);
                let repair = pod.rules.get(key).and_then(|claim| enlargement(claim).untestable());
                Problem::new(Cause::VolumeFull, key, "spec.resources.requests.storage", summary)
                    .fix(advice)
                    .or_try(repair)
            }
            Backing::EmptyDir
                if Volume::of(at(&pod.value, &mount.volume)).empty_dir().medium() == "Memory" =>
            {
                pod.at(Cause::VolumeFull, &limit, summary)
                    .fix(pod.advise("Raise its size limit"))
                    .or_try(pod.enlarge(&limit, 4))
            }
            Backing::EmptyDir | Backing::HostPath | Backing::Config(_) | Backing::Other => pod
                .at(Cause::VolumeFull, &mount.volume, summary)
                .fix("Enlarge the disk that holds it."),
        }
    }
}
