//! Converts a service's limits and reservations. In Docker a limit reserves nothing, whereas Kubernetes takes it as the
//! request too unless there is one.

use skiff_api::quantity;
use skiff_node_contract::compose::Options;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};

/// Docker's default `cpu_period`, in microseconds.
const CPU_PERIOD: i64 = 100_000;

/// Consumes the limits and reservations, and returns the container's `resources`.
pub(super) fn take(
    service: &mut Fields<'_>,
    deploy: &mut Fields<'_>,
    options: &mut Options,
) -> ObjectBuilder {
    let mut asked = deploy.take_fields("resources");
    let (mut limits, mut reserved) =
        (asked.take_fields("limits"), asked.take_fields("reservations"));
    let count = |item: Option<Item<'_>>| item?.int().filter(|count| *count > 0);
    let bytes = |item: Option<Item<'_>>| item?.bytes();
    let cores = |item: Option<Item<'_>>| {
        let read = |text: &str| quantity::millicores(text).ok();
        item?.read("a number of cores such as 0.5", read).filter(|millicores| *millicores > 0)
    };
    let period = count(service.take("cpu_period")).unwrap_or(CPU_PERIOD);
    let quota =
        count(service.take("cpu_quota")).map(|quota| (quota.saturating_mul(1000) / period).max(1));
    options.pids = count(limits.take("pids").or(service.take("pids_limit"))).map(i64::unsigned_abs);
    let mut built = ObjectBuilder::default();
    let cpu = (
        cores(limits.take("cpus").or(service.take("cpus"))).or(quota),
        cores(reserved.take("cpus")),
    );
    let memory = (
        bytes(limits.take("memory").or(service.take("mem_limit"))),
        bytes(reserved.take("memory").or(service.take("mem_reservation"))),
    );
    for (name, (limit, reservation)) in [("cpu", cpu), ("memory", memory)] {
        let format =
            if name == "cpu" { quantity::format_millicores } else { quantity::format_bytes };
        if let Some(limit) = limit {
            built.put_in("limits", name, format(limit));
            built.put_in("requests", name, "0");
        }
        if let Some(amount) = reservation {
            service.warn("reservations become requests: unlike in Docker, the service waits for a node that has them free");
            built.put_in("requests", name, format(amount.min(limit.unwrap_or(amount))));
        }
    }
    [limits, reserved, asked].into_iter().for_each(Fields::finish);
    built
}
