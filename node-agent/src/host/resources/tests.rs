use std::path::Path;

use super::*;

fn whose(name: &str) -> AgentId {
    AgentId::parse(name).expect("a name")
}

fn note(name: &str, dir: &str, ends_with_process: bool) -> AgentRecord {
    AgentRecord { ends_with_process, ..AgentRecord::own(whose(name), Path::new(dir), "engine") }
}

const AGENT: &str = "skiff-a1b2c3-n1";
const OTHER: &str = "skiff-ffffff-n1";

#[test]
fn an_agent_is_gone_only_where_that_is_certain() {
    let runs = Some((note(AGENT, "/d", false), true));
    let ended = Some((note(AGENT, "/d", false), false));
    let dev_ended = Some((note(AGENT, "/d", true), false));
    let own = || Some(DataDirOwner::Of(whose(AGENT)));
    let pid = AgentStatus::Running(std::process::id());
    let cases = [
        ("it runs", runs.clone(), own(), pid),
        ("it runs, its directory is gone", runs, Some(DataDirOwner::Nobody), pid),
        ("stopped for an update", ended.clone(), own(), AgentStatus::Stopped),
        ("its directory is gone", ended.clone(), Some(DataDirOwner::Nobody), AgentStatus::Gone),
        (
            "it joined another cluster from there",
            ended.clone(),
            Some(DataDirOwner::Of(whose(OTHER))),
            AgentStatus::Gone,
        ),
        ("nobody may look", ended, Some(DataDirOwner::Unreadable), AgentStatus::Stopped),
        ("a dev that was killed", dev_ended, own(), AgentStatus::Gone),
        ("after a reboot", None, own(), AgentStatus::Stopped),
        ("after a reboot, gone", None, Some(DataDirOwner::Nobody), AgentStatus::Gone),
        ("of an older release", None, None, AgentStatus::Unknown),
    ];
    for (case, note, home, expected) in cases {
        let network = DockerObjectKind::Network(home.is_some().then(|| "/d".into()));
        let made =
            DockerObject { agent: whose(AGENT), docker_host: "engine".into(), what: network };
        let seen = MachineScan {
            notes: note.into_iter().collect(),
            objects: vec![made],
            data_dirs: home.map(|home| ("/d".into(), home)).into_iter().collect(),
            ..MachineScan::default()
        };
        let [traces] = &group_by_agent(&seen)[..] else {
            panic!("{case}: the traces of one agent")
        };
        assert_eq!(traces.status, expected, "{case}");
        let abandoned = case == "a dev that was killed";
        assert_eq!(traces.is_abandoned(), abandoned, "{case}");
    }
}

#[test]
fn every_resource_is_attributed_to_its_agent() {
    let made =
        |name: &str, what| DockerObject { agent: whose(name), docker_host: "engine".into(), what };
    let seen = MachineScan {
        notes: vec![(note("skiff-a1b2c3-n3", "/n3", false), false)],
        objects: vec![
            made(AGENT, DockerObjectKind::Container("u1".into())),
            made(AGENT, DockerObjectKind::Container("u1".into())),
            made(AGENT, DockerObjectKind::Network(None)),
            made(OTHER, DockerObjectKind::Container("u1".into())),
        ],
        tables: ["nat", AGENT, "skiff-a1b2c3-n2"].map(str::to_owned).into(),
        ..MachineScan::default()
    };
    let words = |traces: &AgentResources| format!("{}: {traces}", traces.agent);
    let found: Vec<String> = group_by_agent(&seen).iter().map(words).collect();
    let expected = [
        "skiff-a1b2c3-n1: 2 containers, 1 network, nftables rules",
        "skiff-a1b2c3-n2: nftables rules",
        "skiff-a1b2c3-n3: an agent record",
        "skiff-ffffff-n1: 1 container",
    ];
    assert_eq!(found, expected);
}
