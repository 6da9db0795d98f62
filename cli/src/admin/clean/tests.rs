use std::path::Path;

use skiff_node_agent::host::AgentId;
use skiff_node_agent::host::record::AgentRecord;
use skiff_node_agent::host::resources::{DataDirOwner, MachineScan, group_by_agent};

use super::*;
use skiff_commands::args::{Cli, Command, NodeCommand};

#[test]
fn only_orphaned_or_requested_resources_are_removed() {
    let whose = || AgentId { instance: "skiff-a1b2c3".into(), node: "n1".into() };
    let (runs, ended) = (true, false);
    let (there, gone) = (DataDirOwner::Of(whose()), DataDirOwner::Nobody);
    let cases = [
        // (case, runs, home, flags, removed)
        ("it runs", runs, &there, "--all", false),
        ("it runs without its directory", runs, &gone, "--all", false),
        ("it is gone", ended, &gone, "", true),
        ("of this cluster", ended, &gone, "--instance skiff-a1b2c3", true),
        ("of another one", ended, &gone, "--instance skiff-ffffff --all", false),
        ("it is stopped", ended, &there, "", false),
        ("it is stopped and not wanted back", ended, &there, "--all", true),
    ];
    for (case, runs, home, flags, expected) in cases {
        let line = ["skiff", "node", "clean"].into_iter().chain(flags.split_whitespace());
        let parsed = <Cli as clap::Parser>::try_parse_from(line).unwrap();
        let Command::Node(NodeCommand::Clean(args)) = parsed.command else {
            panic!("{case}: another verb")
        };
        let note = AgentRecord::own(whose(), Path::new("/data"), "engine");
        let seen = MachineScan {
            notes: vec![(note, runs)],
            data_dirs: [("/data".into(), home.clone())].into(),
            ..MachineScan::default()
        };
        let [traces] = &group_by_agent(&seen)[..] else {
            panic!("{case}: the traces of one agent")
        };
        assert_eq!(is_wanted(traces, &args), expected, "{case}");
        assert!(kept(traces).contains("n1 of skiff-a1b2c3"), "{case}");
    }
}

#[test]
fn resources_of_unknown_state_must_be_named_explicitly() {
    let seen = MachineScan { tables: vec!["skiff-a1b2c3-n1".into()], ..MachineScan::default() };
    let traces = group_by_agent(&seen).remove(0);
    let mut args = CleanArgs { yes: true, all: true, instance: None, docker_host: String::new() };
    assert!(!is_wanted(&traces, &args));
    args.instance = Some("skiff-a1b2c3".into());
    assert!(is_wanted(&traces, &args));
}
