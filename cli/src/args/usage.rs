//! Arguments of `skiff top` and `skiff autoscale`.

use clap::{Args, ValueEnum};

/// `skiff top`.
#[derive(Clone, Debug, Args)]
pub(crate) struct TopArgs {
    /// pods or nodes
    #[arg(value_name = "TYPE")]
    pub kind: String,
    /// Only this one
    #[arg(conflicts_with_all = ["selector", "all_namespaces"])]
    pub name: Option<String>,
    /// Only those with these labels
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// The pods of all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// A row for each container
    #[arg(long)]
    pub containers: bool,
    /// The largest first
    #[arg(long, value_name = "RESOURCE")]
    pub sort_by: Option<SortBy>,
    /// Leave out the headings
    #[arg(long)]
    pub no_headers: bool,
}

/// The order of `skiff top`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum SortBy {
    Cpu,
    Memory,
}

/// `skiff autoscale`.
#[derive(Clone, Debug, Args)]
pub(crate) struct AutoscaleArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(required = true, num_args = 1..=2, value_name = "TYPE/NAME")]
    pub object: Vec<String>,
    /// The fewest replicas
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub min: u32,
    /// The most replicas
    #[arg(long, value_name = "N")]
    pub max: u32,
    /// CPU for each pod: 70% of its request, or 500m; 80% if no target is given
    #[arg(long, value_name = "TARGET")]
    pub cpu: Option<String>,
    /// Memory for each pod: 70% of its request, or 200Mi
    #[arg(long, value_name = "TARGET")]
    pub memory: Option<String>,
    /// Requests through gateways for each pod and second
    #[arg(long, value_name = "N")]
    pub requests: Option<String>,
    /// The mean time until an answer begins, as 200ms
    #[arg(long, value_name = "TIME", value_parser = skiff_api::duration::parse)]
    pub latency: Option<std::time::Duration>,
    /// The Service that gets the requests, if its name is not the workload's
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Stop all pods after this time without a request, as 15m; needs --requests or --latency
    #[arg(long, value_name = "TIME")]
    pub zero_after: Option<String>,
    /// The autoscaler's name, if not the workload's
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
}
