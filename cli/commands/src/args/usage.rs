//! Arguments of `skiff top` and `skiff autoscale`.

use clap::{Args, ValueEnum};

/// Arguments of `skiff top`.
#[derive(Clone, Debug, Args)]
pub struct TopArgs {
    /// Resource type: pods or nodes
    #[arg(value_name = "TYPE")]
    pub kind: String,
    /// Show only the pod or node with this name
    #[arg(conflicts_with_all = ["selector", "all_namespaces"])]
    pub name: Option<String>,
    /// Label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Show pods in all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Show one row per container
    #[arg(long)]
    pub containers: bool,
    /// Sort by this resource, highest usage first
    #[arg(long, value_name = "RESOURCE")]
    pub sort_by: Option<SortBy>,
    /// Do not print column headers
    #[arg(long)]
    pub no_headers: bool,
}

/// The resource by which `skiff top` sorts.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum SortBy {
    Cpu,
    Memory,
}

/// Arguments of `skiff autoscale`.
#[derive(Clone, Debug, Args)]
pub struct AutoscaleArgs {
    /// Workload as TYPE NAME or TYPE/NAME
    #[arg(required = true, num_args = 1..=2, value_name = "TYPE/NAME")]
    pub object: Vec<String>,
    /// Minimum number of replicas
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub min: u32,
    /// Maximum number of replicas
    #[arg(long, value_name = "N")]
    pub max: u32,
    /// Target CPU usage per pod, as a share of its request (70%) or a quantity (500m) [default: 80% if no other target
    /// is set]
    #[arg(long, value_name = "TARGET")]
    pub cpu: Option<String>,
    /// Target memory usage per pod, as a share of its request (70%) or a quantity (200Mi)
    #[arg(long, value_name = "TARGET")]
    pub memory: Option<String>,
    /// Target number of gateway requests per second per pod
    #[arg(long, value_name = "N")]
    pub requests: Option<String>,
    /// Target mean time to the start of a response, such as 200ms
    #[arg(long, value_name = "TIME", value_parser = skiff_api::duration::parse)]
    pub latency: Option<std::time::Duration>,
    /// Service that receives the requests [default: the workload's name]
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Scale to zero after this long without a request, such as 15m; requires --requests or --latency
    #[arg(long, value_name = "TIME")]
    pub zero_after: Option<String>,
    /// Name of the autoscaler [default: the workload's name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
}
