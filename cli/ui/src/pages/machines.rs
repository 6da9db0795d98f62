//! The machines: each node's CPU, memory and disks against their capacity, with the largest consumers, and the servers.

use futures_util::future::join_all;
use maud::{Markup, html};
use serde_json::Value;
use skiff_api::finding::{DiskSpace, Disks};
use skiff_api::gateway::{Heard, Host};
use skiff_api::json::{self, flag, items, text};
use skiff_api::observation::{DiskConsumer, DiskContents};
use skiff_api::usage::{GROUP, VERSION};
use skiff_api::volume::inventory::Role;
use skiff_api::{Key, Kind, protocol, quantity};
use skiff_client::{ListOptions, Request};
use skiff_objects::{AnyObject as _, Node, TextMap};

use crate::api::{Fetched, key_named, listing, status_of};
use crate::memo::Slow;
use crate::view::View;
use crate::widgets::chart::{self, Capacity};
use crate::widgets::findings::{self, Problems};
use crate::widgets::table::{self, Search, Table};
use crate::widgets::{self, cores, gauge, linked, size, when};

/// With more nodes than this, they are only listed. Each card asks its node several questions.
const CARDS_MAX: usize = 12;
/// How many consumers of a resource a card shows in the list, and on the node's own page.
const CONSUMERS_SHOWN: [usize; 2] = [3, 10];

/// The roles and findings of all machines. What the user may not read is empty.
#[derive(Default)]
pub(super) struct Cluster {
    servers: Value,
    gateways: Heard,
    pub(super) findings: findings::Findings,
}

impl Cluster {
    pub(super) async fn read(view: View<'_>) -> Self {
        let api = view.api;
        let (servers, gateways, status) = tokio::join!(
            api.slow(Request::get(protocol::CLUSTER_STATUS)),
            api.slow(Request::get(protocol::NETWORK_GATEWAYS)),
            api.slow(status_of(None)),
        );
        Self {
            servers: servers.ready().unwrap_or_default(),
            gateways: gateways.ready().unwrap_or_default(),
            findings: status.into(),
        }
    }

    /// The role of the server on a node's machine.
    fn server_on(&self, node: &Node) -> Option<&str> {
        let addresses = node.status().addresses().iter().map(|address| address.address());
        let names: Vec<_> = addresses
            .filter(|address| !address.starts_with("127."))
            .chain([json::name(node)])
            .collect();
        let server = items(&self.servers, "/members").iter().find(|member| {
            let host = text(member, "/address").rsplit_once(':').map_or("", |(host, _)| host);
            names.contains(&text(member, "/name")) || names.contains(&host)
        });
        server.map(|member| text(member, "/role"))
    }

    fn badges(&self, node: &Node) -> Markup {
        let key = json::key(Kind::Node, node);
        let is_ready = node.is("Ready");
        let is_gateway = self
            .gateways
            .gateways
            .iter()
            .any(|known| known.host == Host::Node && known.gateway.name == *key.name);
        let server = self.server_on(node);
        let roles = [
            ("leader", server == Some("leader")),
            ("server", server.is_some()),
            ("agent", true),
            ("gateway", is_gateway),
        ];
        html! {
            (widgets::badge(if is_ready { "Ready" } else { "NotReady" }))
            @if node.spec().unschedulable() { (widgets::badge("Cordoned")) }
            @if let Some(found) = Problems::of(&self.findings.status).about(&(&key).into()) { (findings::badge(found)) }
            @for (role, _) in roles.iter().filter(|(_, has)| *has) { span.badge.plain.role { (role) } }
        }
    }

    fn server_table(&self) -> Table<'static> {
        let mut table = Table::new(&["Server", "Role", "State", "Address", "Version"]);
        for member in items(&self.servers, "/members") {
            let state = match member.get("active").and_then(Value::as_bool) {
                Some(true) if flag(member, "/diskFull") => html! { span.badge.bad { "Disk full" } },
                Some(true) => html! { span.badge.good { "Up" } },
                Some(false) => html! { span.badge.bad { "Silent" } },
                None => html! { span.badge.plain { "Unknown" } },
            };
            let [name, role, address, version] = ["/name", "/role", "/address", "/version"]
                .map(|field| html! { (text(member, field)) });
            table.row(text(member, "/name"), [name, role, state, address, version]);
        }
        table
    }
}

/// The millicores and bytes in a map of resources.
fn amounts(resources: &TextMap) -> [f64; 2] {
    let parsed =
        [quantity::millicores(resources.text("cpu")), quantity::units(resources.text("memory"))];
    parsed.map(|amount| amount.unwrap_or(0) as f64)
}

fn total<'a>(all: impl Iterator<Item = &'a Value>, pointer: &str) -> [f64; 2] {
    all.map(|item| amounts(TextMap::of(json::at(item, pointer))))
        .fold([0.0; 2], |[cpu, memory], more| [cpu + more[0], memory + more[1]])
}

pub(super) fn capacity<'a>(nodes: impl Iterator<Item = &'a Value>) -> Capacity {
    let [millicores, bytes] =
        total(nodes, "/status/capacity").map(|amount| Some(amount).filter(|amount| *amount > 0.0));
    Capacity { millicores, bytes }
}

pub(super) async fn render(view: View<'_>) -> Fetched<Markup> {
    let request = listing(Kind::Node, "", &ListOptions::default());
    let first = view.api.get::<Value>(request.clone().query("limit", (CARDS_MAX + 1).to_string()));
    let (first, cluster) = tokio::join!(first, Box::pin(Cluster::read(view)));
    let first = first?;
    let nodes = items(&first, "/items");
    let is_few = nodes.len() <= CARDS_MAX;
    let list = if is_few {
        let cards: Vec<_> = nodes
            .iter()
            .map(|node| Box::pin(card(view, &cluster, Node::of(node), false)))
            .collect();
        let cards = join_all(cards).await;
        html! { @for card in cards { (card) } }
    } else {
        let filter = &view.link.get("q").to_lowercase();
        let search = Search { kind: Kind::Node, request, filter, is_shown: |_| true };
        let list = Box::pin(table::objects(view, &search)).await?;
        html! { section.card { (list) } }
    };
    let capacity = if is_few { capacity(nodes.iter()) } else { Capacity::default() };
    let usage = chart::usage(view.api, None, capacity).await?;
    Ok(html! {
        header { h1 { "Machines" } @if !is_few { (widgets::filter(view.link)) } }
        @if nodes.is_empty() { p.notice.warn { "The cluster has no node." } }
        @if is_few { (cluster.findings.notice) }
        (list) (cluster.server_table().card("Servers")) (usage)
    })
}

/// One resource of a node. `used` is `None` while it is unknown.
fn meter(
    title: &str,
    used: Option<f64>,
    capacity: f64,
    show: fn(f64) -> String,
    consumers: &Markup,
) -> Markup {
    html! { div.meter {
        div.row { span.muted { (title) } span { @match used { Some(used) => strong { (show(used)) }, None => "–" } span.muted { " of " (show(capacity)) } } }
        (gauge(used.unwrap_or(0.0), capacity))
        (consumers)
    } }
}

fn ranking(all: impl Iterator<Item = (Markup, String)>) -> Markup {
    html! { ol.consumers { @for (name, amount) in all { li { (name) span { (amount) } } } } }
}

fn disk_meter(title: &str, space: DiskSpace, consumers: &Markup) -> Markup {
    let used = space.total_bytes.saturating_sub(space.free_bytes);
    meter(title, Some(used as f64), space.total_bytes as f64, size, consumers)
}

/// A file system keeps some space for root, which counts as used.
fn reserved(disk: &DiskContents) -> Markup {
    let listed = disk
        .consumers
        .iter()
        .map(|(_, bytes)| *bytes)
        .fold(disk.space.free_bytes, u64::saturating_add);
    let rest = disk.space.total_bytes.saturating_sub(listed);
    html! { @if rest > disk.space.total_bytes / 100 { (size(rest as f64)) " is reserved by the file system, or in small items." } }
}

fn disk_consumer(view: View<'_>, consumer: &DiskConsumer) -> Markup {
    let name = html! { (consumer.to_string()) };
    match consumer {
        DiskConsumer::Pod(pod) => linked(view, key_named(Kind::Pod, pod).as_ref(), &name),
        DiskConsumer::Data(Role::Live, claim) => {
            linked(view, key_named(Kind::PersistentVolumeClaim, claim).as_ref(), &name)
        }
        DiskConsumer::Data(..) => {
            html! { a href=(view.link.to("volumes").with("ns", crate::link::ALL)) { (name) } }
        }
        DiskConsumer::Repositories
        | DiskConsumer::LoadedImages
        | DiskConsumer::Images
        | DiskConsumer::Other => html! { span { (name) } },
    }
}

async fn disks(view: View<'_>, node: &str, most: usize) -> Markup {
    if !view.access.is_admin() {
        return html! {};
    }
    let request = Request::get(protocol::NODE_DISKS).query("node", node);
    let (spaces, contents) = tokio::join!(
        view.api.slow::<Disks>(request.clone()),
        view.api.slow::<Option<Vec<DiskContents>>>(request.query("consumers", "true")),
    );
    match (contents.ready().flatten(), spaces) {
        (Some(all), _) => html! { @for disk in &all {
            @let largest = disk.consumers.iter().take(most).map(|(consumer, bytes)| (disk_consumer(view, consumer), size(*bytes as f64)));
            (disk_meter(&format!("Disk of {}", disk.path), disk.space, &html! { (ranking(largest)) p.muted.small { "Measured " (when(&disk.measured)) ". " (reserved(disk)) } }))
        } },
        (None, Slow::Ready(spaces)) => {
            html! { @for (title, space) in [("Disk of the data", spaces.data), ("Disk of Docker", spaces.docker)] {
                @if let Some(space) = space { (disk_meter(title, space, &html! { p.muted.small { "What fills it is not known yet." } })) }
            } }
        }
        (None, Slow::Failed(why)) => html! { p.muted { "Disks: " (why) } },
        (None, Slow::Pending) => html! { p.muted { "Asking for the disks…" } },
    }
}

/// A node's roles and meters.
pub(super) async fn card(
    view: View<'_>,
    cluster: &Cluster,
    node: &Node,
    is_own_page: bool,
) -> Markup {
    let key = json::key(Kind::Node, node);
    let [in_list, on_own_page] = CONSUMERS_SHOWN;
    let most = if is_own_page { on_own_page } else { in_list };
    let metrics = |kind: &str, selector: String| {
        Request::get(format!("/apis/{GROUP}/{VERSION}/{kind}")).query("fieldSelector", selector)
    };
    let (usage, pods, disks) = tokio::join!(
        view.api.slow::<Value>(metrics("nodes", format!("metadata.name={}", key.name))),
        view.api.slow::<Value>(metrics("pods", format!("spec.nodeName={}", key.name))),
        Box::pin(disks(view, &key.name, most)),
    );
    let usage = usage
        .ready()
        .and_then(|list| list.pointer("/items/0/usage").map(|usage| amounts(TextMap::of(usage))));
    let pods = pods.ready().unwrap_or_default();
    let mut pods: Vec<_> = items(&pods, "/items")
        .iter()
        .map(|pod| (json::key(Kind::Pod, pod), total(items(pod, "/containers").iter(), "/usage")))
        .collect();
    let capacity = amounts(node.status().capacity());
    let mut resource = |title, pick: fn([f64; 2]) -> f64, show: fn(f64) -> String| {
        pods.sort_by(|pod, other| pick(other.1).total_cmp(&pick(pod.1)));
        let name =
            |pod: &Key| linked(view, Some(pod), &html! { (&*pod.namespace) "/" (&*pod.name) });
        let largest = pods.iter().take(most).map(|(pod, used)| (name(pod), show(pick(*used))));
        let in_pods: f64 = pods.iter().map(|(_, used)| pick(*used)).sum();
        let rest = usage.filter(|_| !pods.is_empty()).map(|all| {
            (html! { span.muted { "outside pods" } }, show((pick(all) - in_pods).max(0.0)))
        });
        meter(title, usage.map(pick), pick(capacity), show, &ranking(largest.chain(rest)))
    };
    html! { section.card.machine data-key=(&*key.name) {
        header { h2 { @if is_own_page { "Usage" } @else { (widgets::name(view, &key)) } } div.actions { (cluster.badges(node)) } }
        div.meters { (resource("CPU", |[cpu, _]| cpu, cores)) (resource("Memory", |[_, memory]| memory, size)) (disks) }
    } }
}
