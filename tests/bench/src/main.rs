//! `bench NAME…`: measures the built `skiff` against its performance goals, and against plain Docker where Docker is
//! the bottleneck. Prints a table; `--json FILE` also saves the results as JSON. Server CPU time is reported next to
//! wall time, because it is less sensitive to machine noise.

mod api;
mod api3;
mod boot;
mod busy;
mod churn;
mod client_pod;
mod commits;
mod daily;
mod deploy;
mod diagnostics;
mod dns;
mod failover;
mod fairness;
mod gate;
mod gateway;
mod httproute;
mod instructions;
mod load;
mod machine;
mod memory;
mod network;
mod options;
mod outage;
mod peers;
mod pods;
mod policies;
mod relay;
mod report;
mod restore;
mod resync;
mod roles;
mod rollback;
mod rollout;
mod scale;
mod schedule;
mod servers;
mod services;
mod slowdisk;
mod status;
mod streams;
mod testbed;
mod versus;
mod volume;

use std::process::ExitCode;

use options::Options;
use peers::Settings;
use report::{Report, Row};

/// Runs a benchmark and returns its result rows.
type Measure = fn(&Options) -> Vec<Row>;

/// A benchmark and the names that select it.
struct Bench {
    name: &'static str,
    /// The name of another benchmark, or of a group, that also selects this one.
    with: Option<&'static str>,
    measure: Measure,
}

const BENCHES: [Bench; 41] = [
    bench("boot", |_| boot::rows()),
    bench("memory", |_| memory::rows()),
    bench("churn", |_| churn::rows()),
    bench("roles", |_| roles::rows()),
    bench("api", |_| api::rows()),
    Bench { name: "api3", with: Some("api"), measure: |_| api3::rows() },
    bench("httproute", |options| httproute::rows(options.bundle.as_deref())),
    bench("baseline", |options| options.binary.as_deref().map(api::baseline).unwrap_or_default()),
    bench("instructions", |options| instructions::rows(options.binary.as_deref())),
    bench("pods", |_| pods::rows()),
    bench("schedule", |options| schedule::rows(options.pods)),
    bench("scale", |options| scale::rows(options.nodes)),
    bench("fairness", |options| fairness::rows(options.rounds)),
    bench("journal", |_| diagnostics::journal()),
    bench("status", |options| {
        options.binary.as_deref().map(|other| status::rows(other, options.pods)).unwrap_or_default()
    }),
    bench("plan", |options| diagnostics::large(options.pods)),
    bench("deploy", |options| deploy::rows(options.rounds, options.binary.as_deref())),
    bench("daily", |options| daily::rows(options.rounds)),
    bench("busy", |options| busy::rows(options.rounds)),
    bench("rollout", |_| rollout::rows()),
    bench("outage", |options| outage::rows(options.outages)),
    bench("services", |_| services::rows()),
    bench("policies", |options| policies::rows(options.rounds)),
    bench("network", |options| network::rows(options.rounds)),
    bench("streams", |options| streams::rows(options.megabytes)),
    Bench {
        name: "volume-writes",
        with: Some("volume"),
        measure: |options| volume::rows(options.rounds),
    },
    Bench {
        name: "volume-resync",
        with: Some("volume"),
        measure: |options| resync::rows(options.rounds, options.binary.as_deref()),
    },
    Bench {
        name: "volume-commits",
        with: Some("volume"),
        measure: |options| commits::rows(options.rounds),
    },
    bench("gate", |options| gate::rows(options.rounds)),
    bench("gateway", |options| gateway::rows(options.rounds)),
    bench("https", |options| gateway::https::rows(options.rounds)),
    Bench {
        name: "peers-defaults",
        with: Some("peers"),
        measure: |options| peers::rows(Settings::Defaults, options.versus_rounds),
    },
    Bench {
        name: "peers-tuned",
        with: Some("peers"),
        measure: |options| peers::rows(Settings::Tuned, options.versus_rounds),
    },
    bench("restore", |options| restore::rows(options.rounds)),
    bench("rollback", |options| rollback::rows(options.rounds)),
    bench("failover", |options| failover::rows(options.kills)),
    bench("slowdisk", |options| slowdisk::rows(options.minutes)),
    Bench {
        name: "versus-api",
        with: Some("versus"),
        measure: |options| versus::api(options.versus_rounds),
    },
    Bench {
        name: "versus-schedule",
        with: Some("versus"),
        measure: |options| versus::schedule(options.versus_rounds),
    },
    Bench {
        name: "versus-pods",
        with: Some("versus"),
        measure: |options| versus::pods(options.versus_rounds),
    },
    Bench { name: "versus-docker", with: Some("versus"), measure: |_| versus::docker::rows() },
];

const fn bench(name: &'static str, measure: Measure) -> Bench {
    Bench { name, with: None, measure }
}

fn main() -> ExitCode {
    let mut names = BENCHES.map(|bench| bench.name).to_vec();
    names.extend(["peers", "versus", "volume"]);
    let options = match Options::parse(std::env::args().skip(1), &names) {
        Ok(options) => options,
        Err(why) => {
            let names = names.join("|");
            eprintln!(
                "bench: {why}\nusage: cargo xtask bench [{names}]… [--bundle FILE] [--json FILE] [--kills N] \
                 [--binary FILE] [--megabytes N] [--minutes N] [--nodes N] [--outages N] [--pods N] [--rounds N]"
            );
            return ExitCode::from(2);
        }
    };
    let chosen = BENCHES.iter().filter(|bench| {
        options.wants(bench.name) || bench.with.is_some_and(|other| options.wants(other))
    });
    let reports: Vec<Report> = chosen
        .map(|bench| {
            let report = Report::new(bench.name, (bench.measure)(&options));
            println!("{report}");
            report
        })
        .collect();
    if let Some(path) = &options.json {
        let text = serde_json::to_string_pretty(&reports).expect("a report serializes to JSON");
        if let Err(why) = std::fs::write(path, text + "\n") {
            eprintln!("bench: write {}: {why}", path.display());
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
