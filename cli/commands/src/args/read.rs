//! Arguments of the read-only commands.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::{Moment, parse_moment};

/// Arguments that select objects by type, name or label.
#[derive(Clone, Debug, Args)]
pub struct Selection {
    /// Objects as TYPE[,TYPE…] [NAME…] or TYPE/NAME…; `all` selects the common types
    #[arg(value_name = "TYPE", required = true)]
    pub resources: Vec<String>,
    /// Label selector, such as app=web,tier!=db,env in (a,b)
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub selector: Option<String>,
}

/// Arguments of `skiff get`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("resources", |arg| arg.required(false).required_unless_present("raw")))]
pub struct GetArgs {
    #[command(flatten)]
    pub selection: Selection,
    /// List objects in all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Field selector, such as status.phase=Running,spec.nodeName!=n1
    #[arg(long, value_name = "FIELDS")]
    pub field_selector: Option<String>,
    /// Output format: json, yaml, wide, name, jsonpath={.items[*].metadata.name}, go-template={{.kind}} or
    /// custom-columns=NAME:.metadata.name
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<OutputFormat>,
    /// Sort by a field, such as .metadata.creationTimestamp
    #[arg(long, value_name = "PATH")]
    pub sort_by: Option<String>,
    /// After listing, watch for changes
    #[arg(short, long)]
    pub watch: bool,
    /// Show the objects as they were: a time ago, such as 10m, or at a time, such as 2026-12-24T18:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "watch")]
    pub at: Option<super::Moment>,
    /// Do not print column headers
    #[arg(long)]
    pub no_headers: bool,
    /// Show labels in the last column
    #[arg(long)]
    pub show_labels: bool,
    /// Include managedFields in JSON and YAML output
    #[arg(long)]
    pub show_managed_fields: bool,
    /// Do not fail if a named object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
    /// Print the server's response to a URL path, such as /api/v1/nodes or /skiff/v1/status
    #[arg(long, value_name = "PATH", conflicts_with_all = [
        "resources", "selector", "all_namespaces", "field_selector", "output", "sort_by", "watch", "at", "no_headers",
        "show_labels", "show_managed_fields", "ignore_not_found",
    ])]
    pub raw: Option<String>,
}

/// The values of `skiff get --output`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    Json,
    Yaml,
    Wide,
    Name,
    JsonPath(String),
    GoTemplate(String),
    Columns(String),
}

impl std::str::FromStr for OutputFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "json" => Ok(Self::Json),
            "yaml" => Ok(Self::Yaml),
            "wide" => Ok(Self::Wide),
            "name" => Ok(Self::Name),
            _ => match text.split_once('=') {
                Some(("jsonpath", path)) => Ok(Self::JsonPath(path.to_owned())),
                Some(("go-template", template)) => Ok(Self::GoTemplate(template.to_owned())),
                Some(("custom-columns", columns)) => Ok(Self::Columns(columns.to_owned())),
                Some(_) | None => Err(format!(
                    "unknown output format {text:?}; use json, yaml, wide, name, jsonpath=TEMPLATE, \
                         go-template=TEMPLATE or custom-columns=HEADING:PATH"
                )),
            },
        }
    }
}

/// Arguments of `skiff describe`.
#[derive(Clone, Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    pub selection: Selection,
    /// Describe objects in all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// Arguments of `skiff explain`.
#[derive(Clone, Debug, Args)]
pub struct ExplainArgs {
    /// Resource type with an optional field path, such as pods.spec.containers
    #[arg(value_name = "TYPE[.FIELD…]")]
    pub path: String,
    /// Also show all nested fields
    #[arg(long)]
    pub recursive: bool,
}

/// Arguments of `skiff logs`.
#[derive(Clone, Debug, Args)]
pub struct LogsArgs {
    /// Pod name, or a workload such as deploy/NAME, optionally followed by a container name
    #[arg(value_name = "POD", num_args = 0..=2, required_unless_present = "selector")]
    pub target: Vec<String>,
    /// Select pods by label
    #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "target")]
    pub selector: Option<String>,
    /// Container name [default: from the kubectl.kubernetes.io/default-container annotation, or the first container]
    #[arg(short, long, value_name = "NAME")]
    pub container: Option<String>,
    /// Show the logs of all containers in the pods
    #[arg(long, conflicts_with = "container")]
    pub all_containers: bool,
    /// Show the logs of all pods of the workload, with --prefix
    #[arg(long)]
    pub all_pods: bool,
    /// Also show the logs of deleted pods, which nodes keep for a week, and with --since or --until those of earlier runs; implies --all-pods
    #[arg(long)]
    pub deleted: bool,
    /// Stream new lines as they are written; of a workload or selector, from all pods, including later ones
    #[arg(short, long)]
    pub follow: bool,
    /// Maximum number of logs to follow at once
    #[arg(long, value_name = "COUNT", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub max_log_requests: u16,
    /// Show the logs of the container's previous run
    #[arg(short, long)]
    pub previous: bool,
    /// Number of most recent lines to show [default: all, or 10 with --selector]
    #[arg(long, value_name = "LINES")]
    pub tail: Option<i64>,
    /// Only show lines newer than this, such as 30s, 1h or 2026-05-01T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub since: Option<Moment>,
    /// Only show lines older than this
    #[arg(long, value_name = "TIME", value_parser = parse_moment, conflicts_with = "follow")]
    pub until: Option<Moment>,
    /// Prefix each line with its timestamp
    #[arg(long)]
    pub timestamps: bool,
    /// Prefix each line with its pod and container
    #[arg(long)]
    pub prefix: bool,
}

/// Arguments of `skiff events`.
#[derive(Clone, Debug, Args)]
pub struct EventsArgs {
    /// List events in all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Only show events of this object
    #[arg(long = "for", value_name = "TYPE/NAME")]
    pub about: Option<String>,
    /// Only show events of these types: Normal, Warning
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    pub types: Vec<String>,
    /// After listing, watch for new events
    #[arg(short, long)]
    pub watch: bool,
}

/// Arguments of `skiff wait`.
#[derive(Clone, Debug, Args)]
pub struct WaitArgs {
    #[command(flatten)]
    pub selection: Selection,
    /// What to wait for: condition=NAME[=VALUE], delete, or jsonpath=PATH[=VALUE]
    #[arg(long = "for", value_name = "CONDITION", required = true)]
    pub fact: String,
    /// Wait for all objects of the given types
    #[arg(long, conflicts_with = "selector")]
    pub all: bool,
    /// Maximum time to wait; 0 checks once, -1 waits for up to a week
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = super::parse_timeout,
        allow_hyphen_values = true)]
    pub timeout: Duration,
}

/// Arguments of `skiff version`.
#[derive(Clone, Debug, Args)]
pub struct VersionArgs {
    /// Show only the client version, without contacting a server
    #[arg(long)]
    pub client: bool,
    /// Output format [default: plain text]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Machine-readable output formats of `version`, `cluster status` and `gateway`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum VersionFormat {
    Json,
    Yaml,
}
