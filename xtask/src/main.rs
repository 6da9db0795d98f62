//! `cargo xtask VERB`: the one list of verbs that people, the README and CI share.
//! Needs nothing but cargo: no dependency, so that the first answer comes at once.

mod bench;
mod check;
mod clients;
mod counterparts;
mod demo;
mod hot;
mod image;
mod phases;
mod runner;
mod schema;
mod shell;
mod sim;
mod suites;
mod table;
mod test;
mod tools;

use std::process::ExitCode;

use shell::{Done, Failure};

const USAGE: &str = "\
usage: cargo xtask VERB

  demo [--servers 3] [--keep]
                   the whole path on this machine: a server, three agents, a shop, some accidents;
                   with --servers 3 also the loss of the leading server under a stream of writes;
                   --keep leaves it running, `demo --stop` ends it
  demo spark       Spark's Pi in cluster mode, beside the shop
  test [--full] [ARGS…]
                   a test of every feature; --full adds old clients, Java, emulated machines, most
                   seeds and older versions of Docker; ARGS go to the test runner
  check            format, lints, dependency rules and house rules; writes nothing
  fix              what `check` asks for and a tool can do by itself
  bench [NAME]…    boot, memory, api, api3, roles, pods, rollout, outage, services, gateway, failover,
                   streams, slowdisk (all, if none is named); --json FILE, --kills N of failover (30),
                   --minutes N of slowdisk (10), --outages N (20), --rounds N of gateway (5),
                   --megabytes N of streams (1000);
                   --dist measures the binary as it is shipped: smaller, and long to build;
                   api brings api3 along; failover measures etcd too where Debian's is installed
  sim [ARGS…]      a thousand simulated clusters; --seeds N, --from N, or arguments of `skiff sim`
  schema [VERSION] the types of Kubernetes, api/schema.txt, from public data (1.37)
  hot              the functions that run at rest, cli/hot.txt; when `bench memory` has grown
  clients          the clients and servers that the tests need, into target/clients
  image            the demo shop's images skiff/shop:v1 and :v2";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("xtask: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Done {
    let (verb, rest) = match args.split_first() {
        Some((verb, rest)) => (verb.as_str(), rest),
        None => ("help", args),
    };
    match verb {
        "bench" => bench::bench(rest),
        "check" => phases::timed("check", check::check),
        "clients" => test::install_all(),
        "demo" => demo::demo(rest),
        "fix" => check::fix(),
        "hot" => hot::hot(),
        "image" => image::shop(),
        "schema" => schema::schema(rest),
        "sim" => sim::sim(rest),
        "test" => test::test(rest),
        "help" | "-h" | "--help" => {
            shell::say(USAGE);
            Ok(())
        }
        other => Err(Failure::Usage(format!("no verb `{other}`\n{USAGE}"))),
    }
}
