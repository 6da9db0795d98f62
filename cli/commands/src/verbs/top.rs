//! `skiff top`: shows the CPU and memory usage of pods or nodes.

use std::cmp::Reverse;
use std::slice;

use serde_json::Value;
use skiff_api::usage::{GROUP, VERSION};
use skiff_api::{Key, Kind, quantity};
use skiff_client::Request;
use skiff_client::request::{collection_path, object_path};

use crate::args::{SortBy, TopArgs};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::Table;

/// CPU in millicores and memory in bytes.
type Amounts = (i64, i64);

/// The table headings, and each row with the usage by which it is sorted.
type Rows = (Vec<&'static str>, Vec<(Amounts, Vec<String>)>);

/// Runs `skiff top`.
pub(crate) async fn run(cluster: &Cluster, args: &TopArgs) -> Result<(), CliError> {
    let metrics = format!("/apis/{GROUP}/{VERSION}");
    let (headings, mut rows) = match resource::kind(&args.kind)? {
        Kind::Pod => pods(&fetch(cluster, args, Kind::Pod, &metrics).await?, args),
        Kind::Node => nodes(
            &fetch(cluster, args, Kind::Node, "/api/v1").await?,
            &fetch(cluster, args, Kind::Node, &metrics).await?,
        ),
        _ => {
            return Err(CliError::usage("metrics are available only for pods and nodes"));
        }
    };
    if rows.is_empty() {
        print::note("No metrics found");
        return Ok(());
    }
    rows.sort_by_key(|((cpu, memory), _)| {
        Reverse(match args.sort_by {
            Some(SortBy::Cpu) => *cpu,
            Some(SortBy::Memory) => *memory,
            None => 0,
        })
    });
    let mut table = Table::new(&headings);
    rows.into_iter().for_each(|(_, cells)| table.row(cells));
    print::text(&table.text(!args.no_headers))
}

/// Fetches the selected objects from the API group at `root`.
async fn fetch(
    cluster: &Cluster,
    args: &TopArgs,
    kind: Kind,
    root: &str,
) -> Result<Vec<Value>, CliError> {
    let path = match &args.name {
        Some(name) => object_path(&Key::new(kind, &cluster.namespace, name), None),
        None => collection_path(kind, cluster.scope(args.all_namespaces || kind == Kind::Node)),
    };
    let request = Request::get(path.replacen("/api/v1", root, 1))
        .query_opt("labelSelector", args.selector.as_ref());
    let found: Value = cluster.client.json(request).await?;
    Ok(match args.name {
        Some(_) => vec![found],
        None => json::items(&found, "/items").to_vec(),
    })
}

fn pods(measured: &[Value], args: &TopArgs) -> Rows {
    let mut headings: Vec<_> = args.all_namespaces.then_some("NAMESPACE").into_iter().collect();
    if args.containers {
        headings.push("POD");
    }
    headings.extend(["NAME", "CPU(cores)", "MEMORY(bytes)"]);
    let mut rows = Vec::new();
    for pod in measured {
        let per_row = if args.containers { 1 } else { usize::MAX };
        for containers in json::items(pod, "/containers").chunks(per_row) {
            let mut cells: Vec<_> =
                args.all_namespaces.then(|| json::namespace(pod).to_owned()).into_iter().collect();
            cells.push(json::name(pod).to_owned());
            let named = if args.containers { containers.first() } else { None };
            cells.extend(named.map(|container| json::text(container, "/name").to_owned()));
            let used = sum(containers, "/usage");
            cells.extend(shown(used));
            rows.push((used, cells));
        }
    }
    (headings, rows)
}

fn nodes(nodes: &[Value], measured: &[Value]) -> Rows {
    let percent = |used: i64, all: i64| format!("{}%", used.saturating_mul(100) / all.max(1));
    let rows = nodes.iter().map(|node| {
        let name = json::name(node).to_owned();
        let Some(found) = measured.iter().find(|node| json::name(node) == name) else {
            let unknown = vec!["<unknown>".to_owned(); 4];
            return ((0, 0), [vec![name], unknown].concat());
        };
        let used = sum(slice::from_ref(found), "/usage");
        let all = sum(slice::from_ref(node), "/status/allocatable");
        let [cpu, memory] = shown(used);
        let (cpu_share, memory_share) = (percent(used.0, all.0), percent(used.1, all.1));
        (used, vec![name, cpu, cpu_share, memory, memory_share])
    });
    let headings = vec!["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"];
    (headings, rows.collect())
}

fn sum(all: &[Value], pointer: &str) -> Amounts {
    let (mut cpu, mut memory): Amounts = (0, 0);
    for of in all.iter().map(|item| json::at(item, pointer)) {
        cpu = cpu.saturating_add(quantity::millicores(json::text(of, "/cpu")).unwrap_or(0));
        memory = memory.saturating_add(quantity::units(json::text(of, "/memory")).unwrap_or(0));
    }
    (cpu, memory)
}

fn shown((cpu, memory): Amounts) -> [String; 2] {
    [format!("{cpu}m"), format!("{}Mi", memory >> 20)]
}
