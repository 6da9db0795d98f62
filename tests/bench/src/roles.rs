//! Measures the cost of RBAC. Runs the requests of the `api` benchmark as a user with the `edit` role among a thousand
//! bindings, alternating with the administrator, who needs no role lookup.

use std::time::Duration;

use serde_json::json;
use skiff_tests::api::{Call, Identity};
use skiff_tests::cluster::Cluster;

use crate::api::create;
use crate::load::{self, Until};
use crate::report::Row;

/// Many short rounds, because the difference is smaller than the machine's drift over time.
const ROUNDS: usize = 41;
const ROUND: Until = Until::Elapsed(Duration::from_millis(400));
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows() -> Vec<Row> {
    // Otherwise each of the two would be slowed to make room for the other.
    let cluster = Cluster::server_with(&["--user-cpu-share", "100"]);
    let user =
        cluster.file("user", &cluster.skiff("user add ann --group team-7 --group staff").ok());
    let (admin, user) = ([cluster.identity_of(0)], [Identity::of(user.as_ref())]);
    load::drive(&admin, 16, Until::Sent(1000), 201, |number| {
        let name = format!("team-{number}");
        let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "Group", "name": name}],
            "roleRef": {"kind": "ClusterRole", "name": "edit"}});
        Call::post(BINDINGS, &binding)
    });
    load::drive(&user, 16, ROUND, 201, create("warm"));
    let row = |name: &str, rate: &dyn Fn(&[Identity], &str) -> f64| {
        let ratios = (0..ROUNDS).map(|round| {
            let (of_user, of_admin) = (
                || rate(&user, &format!("user-{round}")),
                || rate(&admin, &format!("admin-{round}")),
            );
            // Alternate which of the two goes first.
            if round % 2 == 0 { of_user() / of_admin() } else { of_admin().recip() * of_user() }
        });
        Row::new(
            &format!("{name}, concurrency 64: user / administrator"),
            "×",
            &ratios.into_iter().collect::<Vec<_>>(),
        )
        .at_least(0.97)
    };
    let get = |_| Call::get("/api/v1/namespaces/default/configmaps/warm-0");
    vec![
        row("get", &|who, _| load::drive(who, 64, ROUND, 200, get).rate),
        row("create", &|who, prefix| load::drive(who, 64, ROUND, 201, create(prefix)).rate),
    ]
}
