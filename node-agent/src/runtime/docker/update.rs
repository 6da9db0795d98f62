//! Changes the resource limits of a running container.

use std::time::Duration;

use bollard::Docker;
use bollard::models::{ContainerMemoryStats, ContainerUpdateBody};
use bollard::query_parameters::StatsOptionsBuilder;
use futures_util::TryStreamExt;

use super::create;
use super::error::{Subject, within};
use crate::runtime::{ContainerId, Resources, RuntimeError, RuntimeOperation};

/// Timeout for changing a container's limits. Docker only writes cgroup files, but the kernel may be slow to reclaim
/// memory.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Changes the limits that are set in `resources`. The others stay unchanged.
pub(super) async fn update(
    docker: &Docker,
    id: &ContainerId,
    resources: &Resources,
) -> Result<(), RuntimeError> {
    let subject = || Subject::Existing(&id.0);
    if let Some(limit) = resources.memory_bytes {
        let options = StatsOptionsBuilder::default().stream(false).one_shot(true);
        let mut stats = std::pin::pin!(docker.stats(&id.0, Some(options.build())));
        let stats =
            within(RuntimeOperation::ResizeContainer, subject(), TIME_MAX, stats.try_next())
                .await?;
        let usage = stats.and_then(|stats| stats.memory_stats).map_or(0, usage);
        // A limit below the current usage would trigger the OOM killer.
        if usage > limit {
            let message = format!(
                "attempting to set container memory limit ({limit}) below current usage ({usage})"
            );
            let step = RuntimeOperation::ResizeContainer;
            return Err(RuntimeError::Refused { step, message });
        }
    }
    let call = docker.update_container(&id.0, body(resources));
    within(RuntimeOperation::ResizeContainer, subject(), TIME_MAX, call).await
}

fn body(resources: &Resources) -> ContainerUpdateBody {
    let host = create::limits(resources);
    ContainerUpdateBody {
        cpu_shares: host.cpu_shares,
        cpu_period: host.cpu_period,
        cpu_quota: host.cpu_quota,
        memory: host.memory,
        memory_swap: host.memory_swap,
        ..ContainerUpdateBody::default()
    }
}

/// A container's working set in bytes: its memory usage minus the inactive file cache.
fn usage(stats: ContainerMemoryStats) -> u64 {
    let details = stats.stats.unwrap_or_default();
    // The names in cgroups v1 and v2, respectively.
    let files = ["total_inactive_file", "inactive_file"];
    let files = files.iter().find_map(|name| details.get(*name)).copied();
    stats.usage.unwrap_or(0).saturating_sub(files.unwrap_or(0))
}
