//! `bench`: builds the release binary and the benchmark programs, then runs the benchmarks.

use std::process::Command;

use crate::shell::{self, Done, cargo, run};
use crate::sudo;
use crate::tools::{self, Need};

/// Benchmarks that run only servers and so do not need Docker.
const WITHOUT_DOCKER: [&str; 16] = [
    "instructions",
    "status",
    "baseline",
    "scale",
    "fairness",
    "journal",
    "plan",
    "httproute",
    "schedule",
    "api",
    "roles",
    "api3",
    "failover",
    "slowdisk",
    "gateway",
    "https",
];

/// Flag that selects the `dist` profile, in which Skiff is shipped. That build takes much longer, so the default
/// is `release`.
const SHIPPED: &str = "--dist";

/// Runs the benchmarks named in `args`.
///
/// # Errors
/// If a prerequisite is missing, a build fails, or a benchmark fails.
pub(crate) fn bench(args: &[String]) -> Done {
    let (shipped, args) = split(args);
    tools::provide_all(&needs(&args))?;
    if args.is_empty() || args.iter().any(|name| name == "instructions") {
        tools::installed("valgrind", "valgrind")?;
    }
    let skiff = if shipped {
        crate::dist::stripped()?
    } else {
        run(&mut cargo("build --quiet --package skiff --release"))?;
        shell::target_dir().join("release/skiff")
    };
    // Build all binaries: the load generator is separate from the benchmark runner.
    run(&mut cargo("build --quiet --release --package skiff-bench --package skiff-tests --bins"))?;
    // The scheduler benchmark is an example program of the `engine` crate.
    let mut build = cargo("build --quiet --release --package skiff-engine");
    run(build.args(["--example", "placements"]))?;
    let mut bench = Command::new(shell::target_dir().join("release/bench"));
    sudo::run(bench.args(args).env("SKIFF_BIN", skiff))
}

/// Returns whether `--dist` was given, and the remaining arguments.
fn split(args: &[String]) -> (bool, Vec<String>) {
    let mut args = args.to_vec();
    let all = args.len();
    args.retain(|word| word != SHIPPED);
    (args.len() < all, args)
}

/// The prerequisites of the benchmarks named in `args`. Every flag is assumed to take one value.
fn needs(args: &[String]) -> Vec<Need> {
    let mut words = args.iter().map(String::as_str);
    let mut names = Vec::new();
    while let Some(word) = words.next() {
        if word.starts_with("--") {
            words.next();
        } else {
            names.push(word);
        }
    }
    let all = names.is_empty();
    let (versus, names): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| name.starts_with("versus"));
    let mut needs = Vec::new();
    if all || names.iter().any(|name| !WITHOUT_DOCKER.contains(name)) {
        needs.extend([Need::Docker, Need::Busybox, Need::Shop]);
    }
    if all || names.contains(&"gateway") {
        needs.extend([Need::Nginx, Need::Haproxy]);
    }
    if all || names.contains(&"https") {
        needs.extend([Need::Nginx, Need::Caddy, Need::Traefik, Need::H2load]);
    }
    if all || names.iter().any(|name| name.starts_with("peers")) {
        needs.extend([Need::Machines, Need::Nomad, Need::Traefik]);
    }
    if all || names.contains(&"network") {
        needs.extend([Need::Nodes, Need::WireguardGo]);
    }
    if all || ["daily", "deploy", "busy", "policies"].iter().any(|name| names.contains(name)) {
        needs.extend([Need::Nodes, Need::Buildx, Need::DockerCompose]);
    }
    if all || names.contains(&"gate") {
        needs.extend([Need::Busybox, Need::Nodes, Need::Buildx, Need::Mounts, Need::StandIns]);
    }
    if all || names.contains(&"rollback") {
        needs.extend([Need::Nodes, Need::Buildx, Need::PowerCuts, Need::StandIns]);
    }
    if all || names.contains(&"streams") {
        needs.push(Need::Clients);
    }
    if all || names.iter().any(|name| name.starts_with("volume")) {
        needs.extend([Need::Nodes, Need::Mounts, Need::Postgres]);
    }
    if all || names.contains(&"restore") {
        needs.extend([Need::Nodes, Need::Curl, Need::S3, Need::Restic]);
    }
    let with_node = ["versus", "versus-pods", "versus-docker"];
    if all || versus.iter().any(|name| with_node.contains(name)) {
        needs.extend([Need::Nodes, Need::Cni]);
    }
    if all || !versus.is_empty() || args.iter().any(|word| word == "--bundle") {
        needs.push(Need::KubeApiserver);
    }
    needs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_container_benchmarks_need_docker_and_the_gateway_needs_other_proxies() {
        let engine = [Need::Docker, Need::Busybox, Need::Shop];
        let rivals = [Need::Nginx, Need::Haproxy];
        let both = [&engine[..], &rivals].concat();
        let versus = [Need::Nodes, Need::Cni, Need::KubeApiserver];
        let all = [
            &both[..],
            &[Need::Nginx, Need::Caddy, Need::Traefik, Need::H2load],
            &[Need::Machines, Need::Nomad, Need::Traefik],
            &[Need::Nodes, Need::WireguardGo],
            &[Need::Nodes, Need::Buildx, Need::DockerCompose],
            &[Need::Busybox, Need::Nodes, Need::Buildx, Need::Mounts, Need::StandIns],
            &[Need::Nodes, Need::Buildx, Need::PowerCuts, Need::StandIns, Need::Clients],
            &[Need::Nodes, Need::Mounts, Need::Postgres],
            &[Need::Nodes, Need::Curl, Need::S3, Need::Restic],
            &versus,
        ]
        .concat();
        let cases: [(&str, &[Need]); 11] = [
            ("", &all),
            ("--json out", &all),
            ("boot", &engine),
            ("api pods", &engine),
            ("api", &[]),
            ("versus", &versus),
            ("versus-api", &[Need::KubeApiserver]),
            ("failover --kills 3 --json boot", &[]),
            ("slowdisk --minutes 1 memory", &engine),
            ("gateway --rounds 2", &rivals),
            ("--dist gateway pods", &both),
        ];
        for (line, expected) in cases {
            let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let (shipped, args) = split(&args);
            assert_eq!(needs(&args), expected, "{line}");
            assert_eq!(shipped, line.contains("--dist"), "{line}");
        }
    }
}
