//! The view of `skiff status --risks`: what the loss of each machine would cost each application, from the forecasts of
//! [`crate::plan`] and the backup catalogue. Fields are only ever added.

mod precautions;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_api::finding::Reference;
use skiff_api::volume::inventory::Role;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::Fork;
use skiff_engine::object::owners::WORKLOADS;
use skiff_engine::policy::backup::catalog::Coverage;
use skiff_engine::policy::backup::points::{self, Point, Standing};
use skiff_engine::policy::backup::{clones, contents};
use skiff_engine::policy::volume::{bound_volume, is_ready};
use skiff_objects::Parse as _;

pub use self::precautions::{Lack, Precaution, missing};
use crate::applications::{self, Application};
use crate::observe::{Context, Observations};
use crate::plan::{self, Limits, Plan, Scenario};
use crate::text::{human, listed};

/// The most machines whose loss is forecast.
const MACHINES_MAX: usize = 8;

/// What the cluster would survive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Risks {
    /// For each application, the loss of each machine and then of all.
    pub losses: Vec<Loss>,
    /// The precautions that are missing.
    pub precautions: Vec<Precaution>,
    /// What this cannot know.
    pub unchecked: Vec<String>,
}

/// What one loss would cost one application.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// The application, as `NAMESPACE/NAME`.
    pub application: String,
    /// The machine; `None` for all of them.
    pub machine: Option<String>,
    /// How long its worst service would be down.
    pub downtime: Downtime,
    /// The services that would be down, or the missing gateway.
    pub down: Vec<String>,
    /// The server on which `skiff cluster recover` would end that downtime.
    #[serde(default, rename = "recoverOn", skip_serializing_if = "Option::is_none")]
    pub recover_on: Option<String>,
    /// What would be left of its data, if the machine never returned.
    pub data: Data,
}

/// How long a service has no ready pod. The later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub enum Downtime {
    /// It keeps one.
    None,
    /// It starts elsewhere.
    Failover {
        /// Until its replacement is created, in the forecast.
        seconds: u64,
    },
    /// A service is down already, or the forecast has reached its limit.
    Unknown,
    /// It waits for the machine, or for a restore.
    UntilRepaired,
}

/// What is left of an application's claims. The later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub enum Data {
    /// It has none.
    None,
    /// Another machine that is ready has them, or an in-sync copy.
    Kept,
    /// A backup elsewhere brings them back.
    Backup {
        /// The age of the oldest claim's newest backup.
        seconds: u64,
    },
    /// Some of its data is in a host path, or in a volume that Skiff does not store, or on no other machine that is ready.
    Unknown,
    /// One has no copy and no backup elsewhere.
    Lost,
}

impl Loss {
    /// The application, the machine, the downtime and the data, for a table.
    #[must_use]
    pub fn cells(&self) -> [String; 4] {
        let span = |seconds| human(Duration::from_secs(seconds));
        let down = listed(&self.down);
        let downtime = match self.downtime {
            Downtime::None => "none".to_owned(),
            Downtime::Failover { seconds } => {
                format!("about {}, plus the start of {down}", span(seconds))
            }
            Downtime::Unknown if self.down.is_empty() => "unknown".to_owned(),
            Downtime::Unknown => format!("unknown; not running now, or in the forecast: {down}"),
            Downtime::UntilRepaired if self.machine.is_none() => {
                "until you build a new cluster".to_owned()
            }
            Downtime::UntilRepaired => match &self.recover_on {
                Some(name) => {
                    format!("until it returns, or `skiff cluster recover` on {name}: {down}")
                }
                None => format!("until it returns or is replaced: {down}"),
            },
        };
        let data = match self.data {
            Data::None => "has none".to_owned(),
            Data::Kept => "kept".to_owned(),
            Data::Backup { seconds } => format!("from a backup, {} old", span(seconds)),
            Data::Unknown => "unknown: not stored by Skiff, or not on a ready machine".to_owned(),
            Data::Lost => "LOST".to_owned(),
        };
        let machine = self.machine.clone().unwrap_or_else(|| "all".to_owned());
        [self.application.clone(), machine, downtime, data]
    }
}

/// An application, with what the rules of this view read.
struct Subject<'a> {
    application: Application,
    workloads: Vec<&'a Object>,
    claims: Vec<&'a Object>,
}

/// The applications, without clones and the cluster's own.
fn subjects<'a>(context: Context<'a>, only: Option<&str>) -> Vec<Subject<'a>> {
    let state = &context.viewer.state;
    let mut all =
        applications::list(context.viewer, only, &context.observed.gateways, &|_| None).items;
    let is_clone =
        |name: &str| state.get(&Key::cluster(Kind::Namespace, name)).is_some_and(clones::is_clone);
    all.retain(|application| {
        application.namespace != "kube-system" && !is_clone(&application.namespace)
    });
    let subject = |application: Application| {
        let get = |reference: &Reference| {
            state.get(&Key::new(
                Kind::by_name(&reference.kind)?,
                &reference.namespace,
                &reference.name,
            ))
        };
        let members = application.members.iter().filter_map(get);
        Subject {
            workloads: members
                .clone()
                .filter(|member| WORKLOADS.contains(&member.kind()))
                .collect(),
            claims: members.filter(|member| member.kind() == Kind::PersistentVolumeClaim).collect(),
            application,
        }
    };
    all.into_iter().map(subject).collect()
}

impl Subject<'_> {
    fn name(&self) -> String {
        format!("{}/{}", self.application.namespace, self.application.name)
    }

    /// What is left without a machine, or without all.
    fn data(&self, context: Context<'_>, points: &[Point], machine: Option<&str>) -> Data {
        let is_lost = |node: &str| machine.is_none_or(|name| name == node);
        let of_claim = |claim: &&Object| {
            let state = &context.viewer.state;
            let has_no_data = match contents::coverage(state, &claim.parse()) {
                Coverage::Empty => true,
                Coverage::Excluded => bound_volume(state, &claim.to_value()).is_none(),
                Coverage::Saved | Coverage::Missing | Coverage::Unsupported => false,
            };
            let holders = contents::holders(state, claim);
            let mut others = holders.iter().filter(|node| !is_lost(node));
            if has_no_data || others.clone().any(|node| is_ready(state, node)) {
                return Data::Kept;
            }
            if holders.is_empty() || others.next().is_some() {
                return Data::Unknown;
            }
            let name = points::name_of(claim.key());
            let own =
                points.iter().filter(|point| point.claim == name && point.role == Role::Backup);
            let left = own.filter(|point| {
                point.standing != Standing::Unreachable
                    && !point.node.as_deref().is_some_and(is_lost)
            });
            let newest = left.filter_map(|point| Millis::parse(&point.taken)).max();
            newest
                .map_or(Data::Lost, |at| Data::Backup { seconds: context.now.since(at).as_secs() })
        };
        let paths = self.workloads.iter().copied().flat_map(precautions::unsaved_paths);
        self.claims
            .iter()
            .map(of_claim)
            .chain(paths.map(|_| Data::Unknown))
            .max()
            .unwrap_or(Data::None)
    }

    /// The worst downtime in a forecast, and what has it.
    fn downtime(&self, plan: &Plan, has_gateway: bool) -> (Downtime, Vec<String>) {
        let members = &self.application.members;
        // A Job ends by design, and serves nobody.
        let serves = |reference: &Reference| {
            members.contains(reference) && !["Job", "CronJob"].contains(&&*reference.kind)
        };
        let own = plan.availability.iter().filter(|availability| serves(&availability.workload));
        let mut all: Vec<_> = own
            .filter(|availability| availability.before > 0 && availability.lowest == 0)
            .map(|availability| {
                let downtime = match (availability.after, plan.settled) {
                    (1.., _) => Downtime::Failover { seconds: availability.down_seconds },
                    (_, true) => Downtime::UntilRepaired,
                    (_, false) => Downtime::Unknown,
                };
                (downtime, availability.workload.name.clone())
            })
            .collect();
        // Nothing replaces a pod without a workload.
        let blocked = plan.blocked.iter().map(|remark| &remark.object);
        let lost = blocked.filter(|reference| reference.kind == "Pod" && serves(reference));
        all.extend(lost.map(|reference| (Downtime::UntilRepaired, reference.name.clone())));
        let is_down = |workload: &&&Object| {
            let pods = applications::pod_count(workload.kind(), &workload.to_value());
            pods.total > 0 && pods.ready == 0
        };
        let down = self.workloads.iter().filter(is_down);
        all.extend(down.map(|workload| (Downtime::Unknown, workload.key().name.to_string())));
        if !has_gateway && members.iter().any(|reference| reference.kind == "Ingress") {
            all.push((Downtime::UntilRepaired, "the only gateway".to_owned()));
        }
        let unaffected = if plan.settled { Downtime::None } else { Downtime::Unknown };
        let worst = all.iter().map(|(downtime, _)| *downtime).max().unwrap_or(unaffected);
        all.retain(|(downtime, _)| {
            std::mem::discriminant(downtime) == std::mem::discriminant(&worst)
        });
        (worst, all.into_iter().map(|(_, name)| name).collect())
    }
}

/// The nodes, and the servers that share no machine with one.
fn machines(context: Context<'_>) -> BTreeSet<String> {
    let observed = context.observed;
    let nodes = || context.viewer.state.list(Kind::Node, None);
    let servers =
        observed.servers().filter(|name| !nodes().any(|node| observed.shares_machine(name, node)));
    nodes().map(|node| node.key().name.to_string()).chain(servers.cloned()).collect()
}

/// Forecasts each loss, for an administrator. `only` limits the applications to a namespace.
#[must_use]
pub fn assess(context: Context<'_>, only: Option<&str>, limits: &Limits<'_>) -> Risks {
    let state = &context.viewer.state;
    let machines = machines(context);
    let fork = Fork::new(state.clone());
    let forecasts: Vec<_> = machines
        .iter()
        .take(MACHINES_MAX)
        .map(|name| {
            let scenario = Scenario { without_nodes: vec![name.clone()], ..Scenario::default() };
            let left = plan::remaining(context, &scenario);
            let plan = plan::forecast(context, &fork, &scenario, limits.clone());
            let standby = left.standby().filter(|_| !left.voters.values().any(|is_up| *is_up));
            let recovered = standby.map(|standby| {
                let voters = [(standby.clone(), true)].into();
                let observed = &Observations { voters, ..context.observed.clone() };
                let context = Context { observed, ..context };
                (standby.clone(), plan::forecast(context, &fork, &scenario, limits.clone()))
            });
            (name, plan, !left.gateways.is_empty(), recovered)
        })
        .collect();
    let points = points::in_namespace(state, "");
    let mut risks = Risks { precautions: missing(context, only), ..Risks::default() };
    for subject in subjects(context, only) {
        let loss = |machine: Option<&String>, (downtime, down)| Loss {
            application: subject.name(),
            data: subject.data(context, &points, machine.map(String::as_str)),
            machine: machine.cloned(),
            downtime,
            down,
            recover_on: None,
        };
        let each = forecasts.iter().map(|(name, plan, has_gateway, recovered)| {
            let mut loss = loss(Some(name), subject.downtime(plan, *has_gateway));
            let helps = |(_, after): &&(String, Plan)| {
                loss.downtime == Downtime::UntilRepaired
                    && subject.downtime(after, *has_gateway).0 < Downtime::Unknown
            };
            loss.recover_on = recovered.as_ref().filter(helps).map(|(standby, _)| standby.clone());
            loss
        });
        risks.losses.extend(each);
        risks.losses.push(loss(None, (Downtime::UntilRepaired, Vec::new())));
    }
    risks.unchecked.push("whether your DNS names lead to more than one machine, and what `skiff doctor` says about firewalls".to_owned());
    if machines.len() > MACHINES_MAX {
        risks.unchecked.push(format!(
            "the machines after the first {MACHINES_MAX}; use `skiff plan --without-node`"
        ));
    }
    risks
}
