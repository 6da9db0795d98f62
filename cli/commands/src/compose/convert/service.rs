//! Converts a Compose service to a Deployment, a Pod or a CronJob, and to the Services for its DNS names.

use serde_json::{Value, json};
use skiff_api::exclusive::EXCLUSIVE_VOLUMES;
use skiff_engine::policy::anonymous::PREFIX;
use skiff_node_contract::compose::{ANNOTATION, Options};
use skiff_operations::release::view::{IMAGE_DIGEST, IMAGE_VOLUMES};
use skiff_records::release::OTHER_KEYS;

use super::anonymous::{self, Life};
use super::build::ObjectBuilder;
use super::hostname::DefaultHostname;
use super::item::Fields;
use super::pod::NetworkMode;
use super::route::Sharing;
use super::storage::Storage;
use super::workload::{RestartMode, Workload};
use super::{
    Build, Context, Draft, Route, Shared, Until, container, environment, extension, health, image,
    networks, pod, ports, pre_start, resources,
};

/// How long a new version must be ready, so that one which exits at once does not count.
const READY_SECONDS: u32 = 2;

/// Unsupported fields that get a specific hint instead of the generic warning.
const HINTS: [(&str, &str); 5] = [
    (
        "devices",
        "not converted; offer the device with `skiff agent --device` and request it as a resource",
    ),
    ("external_links", "not supported; use a Service of type ExternalName"),
    ("dns", "not supported; the DNS servers of the node resolve external names"),
    ("logging", "not supported; the node stores container output, see `skiff logs`"),
    ("develop", "ignored; only `docker compose watch` uses it"),
];

/// The objects that one Compose service converts to.
#[derive(Clone, Debug)]
pub(crate) struct ConvertedService {
    /// The service's name in the cluster.
    pub name: String,
    /// The objects, starting with the workload.
    pub objects: Vec<Value>,
    /// Whether the service uses a directory on its host and is therefore tied to one node.
    pub is_on_node: bool,
    /// Whether its `x-skiff` says that it does not need the files of its anonymous volumes.
    pub is_disposable: bool,
    pub build: Option<Build>,
    pub route: Route,
    /// For a step of `pre_start`, its service.
    pub precedes: Option<String>,
}

/// The parts of a service's pod.
struct Template {
    pod: ObjectBuilder,
    container: ObjectBuilder,
    options: Options,
    is_on_node: bool,
    has_health_check: bool,
    /// Whether it writes to a volume that outlives its pod.
    writes_data: bool,
    /// Whether it has a claim, if only an anonymous one.
    has_claims: bool,
}

impl Template {
    fn take(
        draft: &mut Draft<'_>,
        deploy: &mut Fields<'_>,
        mode: NetworkMode,
        life: Life,
        context: &Context<'_>,
        shared: &mut Shared<'_>,
    ) -> Self {
        let storage = Storage::take(draft, life, context, shared);
        let writes = writes_data(&storage, life);
        let has_claims =
            storage.volumes.iter().any(|volume| volume.get("persistentVolumeClaim").is_some());
        let mut options = Options { volumes: storage.options, ..Options::default() };
        let mut pod =
            pod::take(&mut draft.fields, mode, shared.names.dots_max(), context, &mut options);
        let must_be_healthy = shared.is_awaited(&draft.name, Until::Ready);
        let probe =
            health::take(&mut draft.fields, must_be_healthy, &mut draft.secrecy, &mut options);
        let mut container = container::take(draft, context, &mut options, &mut shared.variables);
        let service = &mut draft.fields;
        container.set("readinessProbe", probe.clone());
        container.set("resources", resources::take(service, deploy, &mut options));
        container.set("volumeMounts", storage.mounts);
        pod.set("volumes", storage.volumes);
        match &context.target.node {
            _ if !storage.is_on_node => {}
            Some(node) => pod.put_in("nodeSelector", "kubernetes.io/hostname", node.as_str()),
            None => service.warn("the service mounts host directories that exist on only one node; specify that node with --node NAME"),
        }
        Self {
            pod,
            container,
            options,
            is_on_node: storage.is_on_node,
            has_health_check: probe.is_some(),
            writes_data: writes,
            has_claims,
        }
    }

    fn listen(&mut self, ports: &[ports::Port], route: &Route, starts_first: bool) {
        let mut listed = ports::of_container(ports);
        let is_routed = route.published().is_some();
        self.options.stops_promptly &= is_routed && !starts_first;
        if is_routed || starts_first || listed.is_empty() {
            route.name_port(&mut listed);
        }
        if is_routed || starts_first && !self.has_health_check {
            self.container.set("startupProbe", route.startup_probe());
        }
        self.container.set("ports", listed);
    }

    /// The pod's metadata and spec.
    fn finish(
        mut self,
        draft: &mut Draft<'_>,
        context: &Context<'_>,
        shared: &Shared<'_>,
    ) -> (ObjectBuilder, ObjectBuilder) {
        let name = draft.name.as_str();
        let mut meta = ObjectBuilder::default();
        meta.set("labels", shared.networks.labels(name)).put_in("labels", "app", name);
        meta.set(
            "annotations",
            environment::annotations(&mut draft.fields, context, &draft.secrecy),
        );
        meta.put_in("annotations", ANNOTATION, json!(self.options).to_string());
        let image = context.target.images.get(name).cloned().unwrap_or_default();
        if let Some(digest) = image.digest {
            meta.put_in("annotations", IMAGE_DIGEST, digest);
        }
        if let Some(paths) = image.volumes.filter(|paths| !paths.is_empty()) {
            meta.put_in("annotations", IMAGE_VOLUMES, json!(paths).to_string());
        }
        self.pod.set("containers", vec![Value::from(self.container)]);
        (meta, self.pod)
    }
}

/// Whether a service writes to a named volume or a host path. An anonymous volume counts only once it has files.
fn writes_data(storage: &Storage, life: Life) -> bool {
    let is_lasting = |volume: &&Value| {
        let source = volume.get("persistentVolumeClaim");
        let is_anonymous = crate::json::text(volume, "/name").starts_with(PREFIX);
        let claim = if life != Life::Project || !is_anonymous { source } else { None };
        claim.or(volume.get("hostPath")).is_some()
    };
    let is_written = |volume: &Value| {
        let mut mounts =
            storage.mounts.iter().filter(|mount| mount.get("name") == volume.get("name"));
        mounts.any(|mount| !crate::json::flag(mount, "/readOnly"))
    };
    storage.volumes.iter().filter(is_lasting).any(is_written)
}

/// Converts a whole service, and the steps of its `pre_start`.
pub(super) fn unit(
    mut draft: Draft<'_>,
    context: &Context<'_>,
    shared: &mut Shared<'_>,
) -> (Vec<ConvertedService>, ConvertedService) {
    let name = draft.name.clone();
    let default_hostname = DefaultHostname::of(&draft, context);
    let keys = other_keys(&draft.fields);
    let mode = NetworkMode::take(&mut draft.fields);
    let mut deploy = draft.fields.take_fields("deploy");
    let mut own = extension::take(&mut draft.fields, &extension::OF_SERVICE);
    let workload = Workload::take(&mut draft, &mut deploy, &mut own, context, shared);
    let life = anonymous::take(&mut draft, &mut own, &workload, context);
    let mut template = Template::take(&mut draft, &mut deploy, mode, life, context, shared);
    let Template { container, pod, .. } = &mut template;
    let build = image::take(&mut draft, context, &shared.secrets, container, pod);
    let is_internal = shared.networks.is_internal(&name);
    let ports = ports::take_for(&mut draft.fields, context.target, is_internal);
    let is_pending = context.target.is_up && !context.target.images.contains_key(&name);
    let route = Route::take(&name, &mut own, context, &ports, is_pending);
    let sharing = Sharing {
        obstacle: obstacle(mode, &ports, workload.run),
        writes_data: template.writes_data,
        is_replicated: workload.replicas.is_some_and(|count| count > 1),
    };
    let shares_claims = template.has_claims && route.asks_to_overlap(&deploy);
    let starts_first = route.starts_first(&mut deploy, sharing);
    template.listen(&ports, &route, starts_first);
    if workload.replicas.is_none() && !workload.is_scheduled() {
        template.options.own_names = shared.names.exclusive(&name);
    }
    let is_on_node = template.is_on_node;
    let (mut meta, mut pod) = template.finish(&mut draft, context, shared);
    let secrets = &mut shared.variables;
    let hooks = pre_start::take(&mut draft, (&meta, &pod), mode, is_on_node, context, secrets);
    if let Some(hostname) = default_hostname {
        hostname.write(sharing.is_replicated, &mut meta, &mut pod);
    }
    if starts_first && (sharing.writes_data || shares_claims) {
        meta.put_in("annotations", EXCLUSIVE_VOLUMES, "");
    }
    finish(draft.fields, deploy);
    let ready_seconds = (starts_first || build.is_some()).then_some(READY_SECONDS);
    let keys = if context.target.is_up { keys.as_str() } else { "" };
    let mut object = workload.object(&name, starts_first, ready_seconds, meta, pod);
    workload.note_keys(&mut object, keys);
    let mut objects = vec![object];
    if !workload.is_scheduled() {
        objects.extend(shared.names.services(&name, &ports, workload.replicas, &shared.networks));
    }
    objects.extend(access(&name, mode, &ports, &route, shared));
    let unit = ConvertedService {
        name,
        objects,
        is_on_node,
        is_disposable: life == Life::Disposable,
        build,
        route,
        precedes: None,
    };
    (hooks, unit)
}

/// The value of the annotation `compose.skiff.io/keys`, from which `skiff why` names the key to change.
fn other_keys(service: &Fields<'_>) -> String {
    let has = |key: &str| {
        let mut steps = key.split('.');
        let first = steps.next().and_then(|step| service.peek(step));
        steps.fold(first, |value, step| value?.get(step)).is_some()
    };
    let is_used = |(usual, other): &&(&str, &str)| has(other) && (*usual == "image" || !has(usual));
    OTHER_KEYS.iter().filter(is_used).map(|(_, other)| *other).collect::<Vec<_>>().join(",")
}

/// The objects that decide who reaches a service from outside the project.
fn access(
    name: &str,
    mode: NetworkMode,
    ports: &[ports::Port],
    route: &Route,
    shared: &Shared<'_>,
) -> Vec<Value> {
    let policy = shared.networks.published_ports_policy(name, ports, route.gateway_port());
    let mut objects: Vec<_> = policy.into_iter().chain(route.objects(name)).collect();
    if route.published().is_some() {
        objects.extend(ports::at_gateways(name, ports));
    }
    if mode == NetworkMode::None {
        objects.push(networks::disconnect(name));
    }
    objects
}

/// What two versions of a service can never use at the same time.
fn obstacle(mode: NetworkMode, ports: &[ports::Port], run: RestartMode) -> Option<&'static str> {
    if mode == NetworkMode::Host || ports.iter().any(|port| port.outside.is_some()) {
        return Some("a port on its host");
    }
    (run != RestartMode::Always).then_some("a restart policy other than always")
}

/// Warns about the fields of a service that were not converted.
fn finish(mut service: Fields<'_>, mut deploy: Fields<'_>) {
    if let Some(mode) = deploy.take("mode")
        && mode.value != "replicated"
    {
        mode.warn("not supported; the service runs with the given replicas, not once per node");
    }
    deploy.finish();
    for (field, hint) in HINTS {
        if let Some(item) = service.take(field) {
            item.warn(hint);
        }
    }
    service.finish();
}
