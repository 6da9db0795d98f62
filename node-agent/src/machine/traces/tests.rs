use std::path::Path;

use super::*;

fn whose(name: &str) -> Whose {
    Whose::parse(name).expect("a name")
}

fn note(name: &str, dir: &str, ends_with_process: bool) -> Note {
    Note {
        ends_with_process,
        ..Note::own(whose(name), Path::new(dir), "engine")
    }
}

const AGENT: &str = "skiff-a1b2c3-n1";
const OTHER: &str = "skiff-ffffff-n1";

#[expect(clippy::too_many_lines, reason = "a table, a row for each case")]
#[test]
fn an_agent_is_gone_only_where_that_is_certain() {
    let runs = Some((note(AGENT, "/d", false), true));
    let ended = Some((note(AGENT, "/d", false), false));
    let dev_ended = Some((note(AGENT, "/d", true), false));
    let own = || Some(Home::Of(whose(AGENT)));
    let pid = Standing::Runs(std::process::id());
    let cases = [
        ("it runs", runs.clone(), own(), pid),
        (
            "it runs, its directory is gone",
            runs,
            Some(Home::Nobody),
            pid,
        ),
        (
            "stopped for an update",
            ended.clone(),
            own(),
            Standing::Stopped,
        ),
        (
            "its directory is gone",
            ended.clone(),
            Some(Home::Nobody),
            Standing::Gone,
        ),
        (
            "it joined another cluster from there",
            ended.clone(),
            Some(Home::Of(whose(OTHER))),
            Standing::Gone,
        ),
        (
            "nobody may look",
            ended,
            Some(Home::Closed),
            Standing::Stopped,
        ),
        ("a dev that was killed", dev_ended, own(), Standing::Gone),
        ("after a reboot", None, own(), Standing::Stopped),
        (
            "after a reboot, gone",
            None,
            Some(Home::Nobody),
            Standing::Gone,
        ),
        ("of an older release", None, None, Standing::Unknown),
    ];
    for (case, note, home, expected) in cases {
        let network = What::Network(home.is_some().then(|| "/d".into()));
        let made = Made {
            whose: whose(AGENT),
            engine: "engine".into(),
            what: network,
        };
        let seen = Seen {
            notes: note.into_iter().collect(),
            made: vec![made],
            homes: home.map(|home| ("/d".into(), home)).into_iter().collect(),
            ..Seen::default()
        };
        let [traces] = &sort(&seen)[..] else {
            panic!("{case}: the traces of one agent")
        };
        assert_eq!(traces.standing, expected, "{case}");
        let abandoned = case == "a dev that was killed";
        assert_eq!(traces.is_abandoned(), abandoned, "{case}");
    }
}

#[test]
fn everything_is_put_to_its_agent() {
    let made = |name: &str, what| Made {
        whose: whose(name),
        engine: "engine".into(),
        what,
    };
    let seen = Seen {
        notes: vec![(note("skiff-a1b2c3-n3", "/n3", false), false)],
        made: vec![
            made(AGENT, What::Container("u1".into())),
            made(AGENT, What::Container("u1".into())),
            made(AGENT, What::Network(None)),
            made(OTHER, What::Container("u1".into())),
        ],
        tables: ["nat", AGENT, "skiff-a1b2c3-n2"].map(str::to_owned).into(),
        ..Seen::default()
    };
    let words = |traces: &Traces| format!("{}: {traces}", traces.whose);
    let found: Vec<String> = sort(&seen).iter().map(words).collect();
    let expected = [
        "skiff-a1b2c3-n1: 2 containers, 1 network, nftables rules",
        "skiff-a1b2c3-n2: nftables rules",
        "skiff-a1b2c3-n3: an agent record",
        "skiff-ffffff-n1: 1 container",
    ];
    assert_eq!(found, expected);
}
