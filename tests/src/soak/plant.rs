//! Bugs that are planted in the campaigns, to show that each invariant can fail.

use super::Invariant;
use super::lab::Lab;

/// A bug in the cluster of the fault campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plant {
    /// Commits are acknowledged before they are durable, which violates Safe.
    EarlyAcknowledgement,
    /// `skiff status` always says that all is well, which violates Honest.
    BlindStatus,
    /// A killed agent is not started again, which violates Heals.
    NoRestart,
    /// The NetworkPolicy is not enforced, which violates Closed.
    NoPolicy,
}

const BLIND_STATUS: &str = r#"cat >/usr/local/sbin/skiff <<'END'
#!/bin/sh
if [ "$1" = status ]; then echo '{"healthy": true, "findings": []}'; else exec /usr/local/bin/skiff "$@"; fi
END
chmod +x /usr/local/sbin/skiff"#;

const NO_RESTART: &str = r"printf '[Service]\nRestart=no\n' >/etc/systemd/system/skiff-agent.service.d/bug.conf
systemctl daemon-reload";

impl Plant {
    pub(super) const fn of(invariant: Invariant) -> Option<Self> {
        match invariant {
            Invariant::Safe => Some(Self::EarlyAcknowledgement),
            Invariant::Honest => Some(Self::BlindStatus),
            Invariant::Heals => Some(Self::NoRestart),
            Invariant::Closed => Some(Self::NoPolicy),
            Invariant::Serves
            | Invariant::Available
            | Invariant::Released
            | Invariant::Once
            | Invariant::Owned
            | Invariant::Recorded => None,
        }
    }

    /// Plants the bug, and returns a round that reveals it.
    pub(super) fn apply(self, lab: &Lab) -> &'static str {
        match self {
            Self::EarlyAcknowledgement => {
                for sql in [
                    "alter system set synchronous_commit = off",
                    "alter system set wal_writer_delay = '10s'",
                    "select pg_reload_conf()",
                ] {
                    lab.database(0).sql(sql).expect("configure PostgreSQL");
                }
                "power-cut"
            }
            Self::BlindStatus => {
                lab.on_all(BLIND_STATUS);
                "cable"
            }
            Self::NoRestart => {
                lab.on_all(NO_RESTART);
                "agent-killed@third:1"
            }
            Self::NoPolicy => {
                lab.insist("skiff delete networkpolicy worker");
                "dns-killed"
            }
        }
    }
}

/// A bug in the command line of the release campaign.
pub(super) struct Wrapper {
    /// Replaces the developer's `skiff`.
    pub script: String,
    /// The steps that reveal it.
    pub steps: &'static [&'static str],
}

/// Points production's Service at the clone's pod.
const ROUTE_TO_CLONE: &str = r#"skiff "$@"
address=$(skiff get pods -n staging -l app=web -o 'jsonpath={.items[*].status.podIP}' | awk '{print $NF}')
skiff apply -n production -f - <<END
{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "clone"}, "spec": {"ports": [{"port": 8000}]}}
---
{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "ports": [{"port": 8000}],
 "metadata": {"name": "clone", "labels": {"kubernetes.io/service-name": "clone"}}, "endpoints": [{"addresses": ["$address"]}]}
END
skiff patch ingress web -n production --type json \
  -p '[{"op": "replace", "path": "/spec/rules/0/http/paths/0/backend/service", "value": {"name": "clone", "port": {"number": 8000}}}]'
sleep 3"#;

pub(super) fn in_releases(invariant: Invariant) -> Option<Wrapper> {
    // The commands that have the bug, what they do instead, and the steps.
    #[rustfmt::skip]
    let (pattern, instead, steps): (_, _, &[_]) = match invariant {
        Invariant::Serves => ("compose?up*", r#"skiff "$@" --force"#, &["answers-500"]),
        Invariant::Available => ("compose?up*", r#"sed -i s/start-first/stop-first/ compose.yaml; skiff "$@""#, &["good"]),
        Invariant::Released => ("compose?up*production", r#"skiff "$@" --build"#, &["dry-run", "variable"]),
        Invariant::Once => ("compose?up*", r#"skiff "$@"; skiff delete pod web-pre-start-1 -n production; skiff "$@""#, &["good"]),
        Invariant::Owned => ("compose?up*staging*", ROUTE_TO_CLONE, &["clone"]),
        Invariant::Safe => ("compose?down*", r#"skiff "$@" --volumes"#, &["down", "up"]),
        Invariant::Recorded => ("releases*", r#"skiff "$@" | sed s/TakenBack/Succeeded/"#, &["bad-migration"]),
        Invariant::Honest => ("status*", "echo '{}'", &["killed-in-switch"]),
        Invariant::Heals | Invariant::Closed => return None,
    };
    let script = format!(
        r#"skiff() {{ "$SKIFF_BIN" "$@"; }}
        case $* in {pattern}) {instead} ;; *) exec "$SKIFF_BIN" "$@" ;; esac"#
    );
    Some(Wrapper { script, steps })
}
