//! Converts a Compose file to Kubernetes objects. Does no I/O: files are read only through [`Context::read_path`].

pub(super) mod anonymous;
pub(super) mod binds;
mod build;
mod container;
mod content;
mod environment;
pub(super) mod extension;
mod guard;
mod health;
mod hostname;
mod image;
mod mount;
mod names;
mod networks;
mod pod;
mod ports;
mod pre_start;
mod resources;
mod route;
mod schedule;
mod secrecy;
mod selection;
mod service;
mod storage;
mod ulimits;
mod volumes;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;
use skiff_objects::Workload;
use skiff_operations::release::Until;
use skiff_operations::release::dependencies::{DEPENDS_ON, Link};

pub(super) use build::ObjectBuilder;
pub(super) use guard::ALLOWLIST;
pub(super) use image::{Build, Image};
pub(super) use pre_start::PRECEDES;
pub(super) use route::{HTTPS_ONLY, Route, Site};
pub(super) use secrecy::{Secrecy, VARIABLES};
pub(super) use volumes::{DIRECTORY, EXTERNAL, VOLUME, Wish, anonymous_claim};

use super::diagnostic::{Diagnostics, KeyPath};
use super::files::{self, PathReader};
use super::item::{self, Fields, Item};
use super::load::{self, Variables};
use super::project::ProjectName;
use super::text;
use binds::{Binds, Directory, KnownPaths};
use content::Contents;
use mount::Mount;
use names::Names;
use networks::Networks;
use service::ConvertedService;
use volumes::Volumes;

/// What is known about the cluster that the objects are for.
#[derive(Clone, Debug, Default)]
pub(super) struct Destination {
    pub namespace: String,
    /// The node for new claims, and for pods that use directories on their host.
    pub node: Option<String>,
    /// Whether `up` will apply the objects, in `depends_on` order.
    pub is_up: bool,
    /// The names of the namespace's claims.
    pub claims: BTreeSet<String>,
    /// Those of `claims` that have a volume.
    pub bound_claims: BTreeSet<String>,
    /// The names of the namespace's volumes that are still directories on a node.
    pub directories: BTreeSet<String>,
    /// Whether the command moves those into claims.
    pub moves_directories: bool,
    /// What the project's relative paths have become. `None` if the command has not asked the cluster.
    pub paths: Option<KnownPaths>,
    /// Whether the user accepts empty volumes in place of data that is elsewhere.
    pub starts_empty: bool,
    /// The unsafe sysctls that each node allows.
    pub sysctls: Vec<Vec<String>>,
    /// The image of each service, once it is built.
    pub images: BTreeMap<String, Image>,
    /// The Secret with the login for each registry.
    pub pull_secrets: BTreeMap<String, String>,
    /// Whether the cluster has its own ACME server, which may certify private names.
    pub has_own_acme: bool,
    /// Variables that every service gets as if from its last `env_file`.
    pub variables: Variables,
    /// The services that answer plain HTTP beside HTTPS today, and go on doing so unless the file says otherwise.
    pub serving_http: BTreeSet<String>,
    /// The services that the command names, by their names in the cluster. If there are none, all are converted.
    pub selected: BTreeSet<String>,
    /// Whether the services that those depend on are left out.
    pub without_dependencies: bool,
    /// The hostname under which each service has written its data.
    pub hostnames: BTreeMap<String, String>,
    /// Set if the namespace is a clone.
    pub clone: Option<skiff_engine::policy::backup::clones::CloneHosts>,
}

/// The inputs of a conversion other than the Compose file.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    /// The project's name.
    pub project: &'a ProjectName,
    /// Absolute path of the project directory.
    pub project_dir: &'a Path,
    /// Variables from the environment, the cluster and `.env`.
    pub variables: &'a Variables,
    /// Those of them that the project has in the cluster. They also replace the entries of an `env_file`.
    pub in_cluster: &'a Variables,
    /// The enabled profiles.
    pub profiles: &'a [String],
    /// The cluster.
    pub target: &'a Destination,
    /// Reads local files.
    pub read_path: PathReader<'a>,
}

impl Context<'_> {
    /// The absolute form of a path in the Compose file.
    fn absolute(&self, path: &str) -> String {
        files::normalize_path(&self.project_dir.join(files::expand_home(Path::new(path))))
    }
}

/// What the services of a project have in common.
struct Shared<'r> {
    networks: Networks,
    names: Names,
    contents: Contents<'r>,
    volumes: Volumes<'r>,
    binds: Binds,
    /// The dependencies of all services.
    dependencies: Vec<Dependency>,
    /// The top-level `secrets`, which builds use too.
    secrets: Value,
    /// The Secrets with the values of variables.
    variables: Vec<Value>,
}

impl Shared<'_> {
    /// Whether a service waits for the service `name` to reach this state.
    fn is_awaited(&self, name: &str, until: Until) -> bool {
        self.dependencies
            .iter()
            .any(|dependency| dependency.name == name && dependency.until == until)
    }
}

/// The objects that a Compose file converts to.
#[derive(Debug, Default)]
pub(super) struct Conversion {
    /// The claims, ConfigMaps, Secrets and NetworkPolicies that must exist before the services start.
    pub shared: Vec<Value>,
    /// The services, each after those that it depends on.
    pub steps: Vec<OrderedService>,
    /// What the file asks of each claim.
    pub wishes: BTreeMap<String, Wish>,
    /// The claims whose data is still in a node's directory, by that directory.
    pub moves: BTreeMap<String, String>,
    /// The relative paths that have a claim, or could get one by an import.
    pub directories: BTreeMap<String, Directory>,
    /// Those that are host paths, each with that.
    pub host_paths: BTreeMap<String, String>,
    /// Whether the project gets daily restore points.
    pub has_daily_points: bool,
}

/// A converted service and its dependencies.
#[derive(Clone, Debug)]
pub(super) struct OrderedService {
    /// The service's objects.
    pub unit: ConvertedService,
    /// The services that this one depends on, with the state that each must reach first.
    pub after: Vec<Dependency>,
}

impl OrderedService {
    fn record_dependencies(&mut self) {
        let link = |dependency: &Dependency| Link {
            name: dependency.name.clone(),
            until: dependency.until,
            restarts: dependency.restarts,
        };
        let links: Vec<Link> = self.after.iter().map(link).collect();
        if let (Some(workload), false) = (self.unit.objects.first_mut(), links.is_empty()) {
            let annotations = Workload::of_mut(workload).metadata_mut().annotations_mut();
            annotations.insert(DEPENDS_ON, serde_json::json!(links).to_string());
        }
    }
}

/// A service that has not been converted yet.
struct Draft<'r> {
    /// The name in the cluster.
    name: String,
    /// The name in the Compose file.
    own_name: String,
    fields: Fields<'r>,
    mounts: Vec<Mount<'r>>,
    secrecy: Secrecy,
    after: Vec<Dependency>,
}

/// One entry of `depends_on`.
#[derive(Clone, Debug)]
pub(super) struct Dependency {
    pub name: String,
    pub until: Until,
    /// Whether it is an error if the dependency is missing, disabled or fails.
    pub is_required: bool,
    /// Whether the service is restarted when the dependency changes.
    pub restarts: bool,
}

/// Converts a Compose file. Errors and unsupported settings are added to `remarks`.
pub(super) fn convert(file: Value, context: &Context<'_>, remarks: &Diagnostics) -> Conversion {
    let mut file = Item::root(file, remarks).fields();
    file.ignore(&["name", "version"]);
    let has_daily_points = extension::take_project(&mut file);
    let mut shared = Shared {
        secrets: file.peek("secrets").cloned().unwrap_or_default(),
        variables: Vec::new(),
        networks: Networks::take(file.take_fields("networks"), context),
        names: Names::default(),
        contents: Contents::take(&mut file),
        volumes: Volumes::take(file.take_fields("volumes")),
        binds: Binds::default(),
        dependencies: Vec::new(),
    };
    let Some(services) = file.take("services") else {
        file.error("no services found; in a version 1 file, put everything under `services:`");
        return Conversion::default();
    };
    if let Some(jobs) = file.take("jobs") {
        jobs.error("not supported; use `pre_start` for a migration, and `schedule` in x-skiff for a periodic job");
    }
    file.finish();
    let mut drafts = sort_by_dependencies(drafts(services.fields(), context, &mut shared), remarks);
    mount::inherit(&mut drafts);
    shared.names.check(&shared.networks, remarks);
    shared.dependencies = drafts.iter().flat_map(|draft| draft.after.clone()).collect();
    shared.binds = Binds::of(&drafts, &shared.volumes, context);
    let steps = steps(drafts, context, &mut shared, remarks);
    let wishes = std::mem::take(&mut shared.volumes.wishes);
    let moves = std::mem::take(&mut shared.volumes.moves);
    let objects = [
        shared.volumes.into_claims(),
        shared.contents.into_objects(),
        shared.variables,
        shared.networks.policies(),
    ];
    let mut conversion = Conversion {
        shared: objects.concat(),
        steps,
        wishes,
        moves,
        directories: shared.binds.directories,
        host_paths: shared.binds.host_paths,
        has_daily_points,
    };
    selection::narrow(&mut conversion, context.target, remarks);
    conversion
}

/// Converts the services, each after the steps of its `pre_start`.
fn steps(
    drafts: Vec<Draft<'_>>,
    context: &Context<'_>,
    shared: &mut Shared<'_>,
    remarks: &Diagnostics,
) -> Vec<OrderedService> {
    let names: BTreeSet<_> = drafts.iter().map(|draft| draft.name.clone()).collect();
    let mut steps = Vec::new();
    for draft in drafts {
        let spot = draft.fields.spot.clone();
        let after = draft.after.clone();
        let (hooks, unit) = service::unit(draft, context, shared);
        if let Some(hook) = hooks.iter().find(|hook| names.contains(&hook.name)) {
            let text =
                format!("a step of pre_start is named {}, like a service; rename that", hook.name);
            remarks.error(&spot, text);
        }
        steps.extend(pre_start::in_order(hooks, OrderedService { unit, after }));
    }
    if context.target.is_up {
        steps.iter_mut().for_each(OrderedService::record_dependencies);
    }
    steps
}

/// Selects the enabled services and consumes the fields that relate them to each other: networks, names, volumes and
/// `depends_on`.
fn drafts<'r>(
    services: Fields<'r>,
    context: &Context<'_>,
    shared: &mut Shared<'_>,
) -> Vec<Draft<'r>> {
    let mut drafts: Vec<Draft<'r>> = Vec::new();
    let all = services.clone();
    for (own_name, item) in services.into_items() {
        let mut fields = item.fields();
        let profiles = fields.take_texts("profiles");
        let selects = |enabled: &String| enabled == "*" || profiles.contains(enabled);
        // A profile with an empty name is enabled while no other is.
        let is_default =
            profiles.is_empty() || context.profiles.is_empty() && profiles.contains(&String::new());
        let name = text::name(&own_name);
        let is_named = context.target.selected.contains(&name);
        if !is_default && !is_named && !context.profiles.iter().any(selects) {
            continue;
        }
        if drafts.iter().any(|draft| draft.name == name) {
            fields.error(format!(
                "another service is also named {name} in the cluster; rename one of them"
            ));
        }
        let mut after = dependencies(&mut fields, context);
        add_implied_dependencies(&fields, &mut after);
        let mounts = mount::take(&mut fields);
        let mut draft = Draft {
            secrecy: Secrecy::take(&mut fields, context),
            name,
            own_name,
            fields,
            mounts,
            after,
        };
        let aliases = shared.networks.join(&draft.name, &mut draft.fields);
        shared.names.add(&mut draft, aliases, &shared.networks, context);
        drafts.push(draft);
    }
    if drafts.is_empty() {
        all.warn("no service is enabled; select a profile with --profile");
    }
    let names: Vec<String> = drafts.iter().map(|draft| draft.name.clone()).collect();
    for draft in &mut drafts {
        let fields = &draft.fields;
        draft.after.retain(|dependency| {
            let name = &dependency.name;
            let is_there = names.contains(name);
            if !is_there && dependency.is_required {
                fields.error(format!("depends on {name}, which is not defined or needs --profile"));
            }
            is_there
        });
    }
    drafts
}

fn dependencies(service: &mut Fields<'_>, context: &Context<'_>) -> Vec<Dependency> {
    let read = |text: &str| match text {
        "service_started" => Some(Until::Started),
        "service_healthy" => Some(Until::Ready),
        "service_completed_successfully" => Some(Until::Done),
        _ => None,
    };
    let mut after = Vec::new();
    for (name, item) in service.take_fields("depends_on").into_items() {
        let mut fields = item.clone().fields();
        let condition = fields.take("condition");
        let until = condition.map_or(Some(Until::Started), |condition| {
            condition.read("a condition such as service_healthy", read)
        });
        let is_required = fields.take("required").is_none_or(|required| required.is_on());
        let restarts = fields.take_switch("restart");
        fields.finish();
        let until = until.unwrap_or(Until::Started);
        if until != Until::Started && !context.target.is_up {
            item.warn(
                "manifests have no start order, so this service may restart until its dependency is up; \
                     `skiff compose up` waits instead",
            );
        }
        let name = text::name(&name);
        after.push(Dependency { name, until, is_required, restarts });
    }
    after
}

/// Adds the services whose names, volumes or namespaces a service uses.
fn add_implied_dependencies(service: &Fields<'_>, after: &mut Vec<Dependency>) {
    for field in ["links", "volumes_from", "network_mode", "ipc", "pid"] {
        let value = service.peek(field).unwrap_or(&Value::Null);
        let listed = crate::json::texts(value, "")
            .filter(|text| !text.starts_with("container:"))
            .filter_map(|text| text.split(':').next());
        let shared = value.as_str().and_then(|mode| mode.strip_prefix("service:"));
        for name in listed.chain(shared).map(text::name) {
            if after.iter().all(|other| other.name != name) {
                after.push(Dependency {
                    name,
                    until: Until::Started,
                    is_required: true,
                    restarts: field == "links",
                });
            }
        }
    }
}

/// Sorts the services so that each comes after its dependencies. Reports a cycle as an error.
fn sort_by_dependencies<'r>(mut drafts: Vec<Draft<'r>>, remarks: &Diagnostics) -> Vec<Draft<'r>> {
    let (mut sorted, mut placed) = (Vec::new(), BTreeSet::new());
    while !drafts.is_empty() {
        let is_free = |draft: &Draft<'_>| {
            draft.after.iter().all(|dependency| placed.contains(&dependency.name))
        };
        let Some(next) = drafts.iter().position(is_free) else {
            let names: Vec<&str> = drafts.iter().map(|draft| draft.name.as_str()).collect();
            let text = format!("dependency cycle among {}", names.join(", "));
            remarks.error(&KeyPath::default().at("services"), text);
            break;
        };
        let next = drafts.remove(next);
        placed.insert(next.name.clone());
        sorted.push(next);
    }
    sorted
}
