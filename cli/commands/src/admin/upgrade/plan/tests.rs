use skiff_upgrade::wire::Report;

use super::*;

/// Parses processes such as `a* b+ c? 1`: letters are servers and digits are agents. `*` marks the leader, `+` the new
/// build, `?` unreachable, `-` not ready, `~` switching and `!` started by hand.
fn view(text: &str) -> View {
    let process = |word: &str| {
        let voter = word.starts_with(char::is_alphabetic);
        let report = Report {
            build: if word.contains('+') { "new" } else { "old" }.into(),
            switching: word.contains('~'),
            refusal: word.contains('!').then(|| "by hand".into()),
            ..Report::default()
        };
        Process {
            id: format!("{}/{}", if voter { "server" } else { "agent" }, &word[..1]),
            voter,
            leader: word.contains('*'),
            ready: !word.contains(['?', '-']),
            report: (!word.contains('?')).then_some(report),
            error: String::new(),
        }
    };
    View { pending: None, processes: text.split(' ').map(process).collect() }
}

fn next(text: &str, skip: &str, order: Order, build: &str) -> String {
    let view = view(text);
    let builds = view.processes.iter().map(|process| (process.id.clone(), build.into()));
    let skip: Vec<String> = skip.split_whitespace().map(Into::into).collect();
    let goal = Goal { builds: builds.collect(), skip: &skip, order };
    format!("{:?}", goal.next(&view))
}

#[test]
fn an_upgrade_takes_followers_then_the_leader_then_agents() {
    #[rustfmt::skip]
    let cases = [
        ("a follower first", "a* b c 1", "", "Switch { process: \"server/b\""),
        ("the leader hands over", "a* b+ c+ 1", "", "Transfer(\"b\")"),
        ("the former leader", "a b+* c+ 1", "", "Switch { process: \"server/a\""),
        ("agents last", "a+ b+* c+ 1", "", "Switch { process: \"agent/1\""),
        ("all done", "a+ b+* c+ 1+", "", "Done"),
        ("one at a time", "a* b+~ c 1", "", "Switching(\"server/b\")"),
        ("a restarted server must be ready", "a* b+- c 1", "", "lose the quorum"),
        ("a server is down", "a* b c? 1", "", "lose the quorum"),
        ("skipping does not restore a quorum", "a* b c? 1", "c", "lose the quorum"),
        ("five servers, one down", "a* b c d e?", "", "add --skip e"),
        ("five servers, one skipped", "a* b c d e?", "server/e", "Switch { process: \"server/b\""),
        ("a single server", "a* 1", "", "Switch { process: \"server/a\""),
        ("two servers, one down", "a* b?", "b", "lose the quorum"),
        ("a node is down", "a* b c 1?", "", "add --skip 1"),
        ("a node is not ready", "a* b c 1-", "", "agent/1 is not ready"),
        ("a skipped node", "a+* 1?", "1", "Done"),
        ("started by hand", "a* b c 1!", "", "Permanent(\"cannot upgrade agent/1: by hand"),
    ];
    for (name, processes, skip, expected) in cases {
        let step = next(processes, skip, Order::ServersFirst, "new");
        assert!(step.contains(expected), "{name}: {step}");
    }
}

#[test]
fn a_rollback_takes_agents_first_even_if_they_are_not_ready() {
    let cases = [
        ("a+* b+ c+ 1+-", "Switch { process: \"agent/1\""),
        ("a+* b+ c+ 1", "Switch { process: \"server/b\""),
        ("a* b+- c 1", "Switch { process: \"server/b\""),
        ("a+* b+ c+- 1", "Switch { process: \"server/c\""),
        ("a+* b+ c? 1", "lose the quorum"),
    ];
    for (processes, expected) in cases {
        let step = next(processes, "", Order::AgentsFirst, "old");
        assert!(step.contains(expected), "{processes}: {step}");
    }
}

#[test]
fn only_servers_must_be_upgraded_before_a_confirmation() {
    let behind = |processes| confirmable(&view(processes), &pending("amd64=first arm64=new"));
    assert_eq!(behind("a+* 1+ 2?"), Ok(vec!["agent/2".to_owned()]));
    for processes in ["a+* b", "a+* b?", "a+* b+~"] {
        assert!(behind(processes).is_err(), "{processes}");
    }
}

/// Parses builds such as `amd64=a arm64=b`.
fn builds(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(architecture, id)| (architecture.to_owned(), id.to_owned())).collect()
}

/// An upgrade that its first build identifies. A lone id is what a leader of version 0.1.0 records.
fn pending(text: &str) -> Pending {
    let builds = builds(text);
    Pending {
        build: builds.values().next().cloned().unwrap_or(text.to_owned()),
        builds,
        ..Pending::default()
    }
}

#[test]
fn a_third_version_is_refused_while_the_second_is_in_use() {
    #[rustfmt::skip]
    let cases = [
        ("a third version", "amd64=new", "a* b+", "amd64=third", "not confirmed"),
        ("the same again", "amd64=new", "a* b+", "amd64=new", "Continued(\"new\")"),
        ("not in use", "amd64=new", "a* b", "amd64=third", "Abandoned(\"new\")"),
        ("a further architecture", "new", "a+* 1", "amd64=arm arm64=new", "Continued(\"new\")"),
        ("one of two again", "amd64=first arm64=new", "a* 1+", "arm64=new", "Continued(\"first\")"),
        ("one of two replaced", "amd64=first arm64=new", "a* 1+", "amd64=first arm64=third", "not confirmed"),
    ];
    for (name, recorded, processes, given, expected) in cases {
        let view = View { pending: Some(pending(recorded)), ..view(processes) };
        let outcome = format!("{:?}", earlier(&view, &builds(given)));
        assert!(outcome.contains(expected), "{name}: {outcome}");
    }
}
