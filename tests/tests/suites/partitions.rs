//! Tests of network partitions between three servers on separate hosts. The majority keeps working, the minority
//! rejects requests, and all servers agree after the partition heals.

use std::time::Duration;

use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, items, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::writers::{self, CONFIG_MAPS, Writers};
use skiff_tests::{given, wait};

const ELECTION_MAX: Duration = Duration::from_secs(60);

#[test]
fn a_leader_that_is_cut_off_refuses_and_the_others_go_on() {
    let cluster = Cluster::servers_on(Hosts::new(3));
    let hosts = cluster.hosts();
    let leader = cluster.leader();
    let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    let identities: Vec<_> = others.iter().map(|number| cluster.identity_of(*number)).collect();
    hosts.isolate(leader);
    let map = given::config_map("lost", "key", "value");
    wait::until("the cut-off leader refuses", ELECTION_MAX, || {
        let call = Call::post(CONFIG_MAPS, &map);
        let answer = cluster.api_of(leader).send(&call);
        // Until the isolated leader notices the partition, it cannot know the outcome of the write. It must never
        // report success.
        assert_ne!(answer.status, 201, "{}", answer.text());
        if answer.status == 503 { Ok(()) } else { Err(answer.text()) }
    });
    let read = cluster.api_of(leader).send(&Call::get(CONFIG_MAPS));
    assert_eq!(read.status, 503, "its state may be old: {}", read.text());
    let old = format!("{CONFIG_MAPS}?resourceVersion=0");
    assert_eq!(cluster.api_of(leader).send(&Call::get(&old)).status, 200);

    let writers = Writers::start_with_failover(&identities, 4, "cut");
    wait::until("the others go on", ELECTION_MAX, || {
        if writers.count() > 100 { Ok(()) } else { Err(format!("{}", writers.count())) }
    });
    hosts.rejoin(leader);
    wait::until("all hold the same", ELECTION_MAX, || {
        let acknowledged = writers.acknowledged();
        writers::check(&cluster.api_of(leader).get(&old), &acknowledged)
    });
    let acknowledged = writers.stop();
    cluster.wait_until_all_agree(&acknowledged);
}

#[test]
fn without_a_quorum_nothing_is_acknowledged_until_the_network_is_back() {
    let cluster = Cluster::servers_on(Hosts::new(3));
    let hosts = cluster.hosts();
    let first = given::config_map("before", "key", "value");
    cluster.api_of(0).create(CONFIG_MAPS, &first);
    hosts.isolate(0);
    hosts.cut(1, 2);
    hosts.cut(2, 1);
    wait::until("all refuse", ELECTION_MAX, || {
        for number in 0..3 {
            let map = given::config_map(&format!("alone-{number}"), "key", "value");
            let answer = cluster.api_of(number).send(&Call::post(CONFIG_MAPS, &map));
            assert_ne!(answer.status, 201, "{}", answer.text());
            if answer.status != 503 {
                return Err(answer.text());
            }
        }
        Ok(())
    });
    hosts.mend(1, 2);
    hosts.mend(2, 1);
    hosts.rejoin(0);
    wait::until("writes are taken again", ELECTION_MAX, || {
        let map = given::config_map("after", "key", "value");
        let answer = cluster.api_of(0).send(&Call::post(CONFIG_MAPS, &map));
        match answer.status {
            // 409 also counts as success, because an earlier attempt that timed out may have been committed.
            201 | 409 => Ok(()),
            _ => Err(answer.text()),
        }
    });
    // The other two servers are a quorum, so this one may not have reconnected yet.
    let listed = wait::until("the third server answers", ELECTION_MAX, || {
        let answer = cluster.api_of(2).try_send(&Call::get(CONFIG_MAPS))?;
        match answer.status {
            200 => Ok(answer.json()),
            _ => Err(answer.text()),
        }
    });
    let names: Vec<String> = items(&listed).map(|map| text(&map["metadata"]["name"])).collect();
    assert!(names.contains(&"before".to_owned()), "{names:?}");
}

fn term(cluster: &Cluster) -> u64 {
    let status = wait::until("a server answers", ELECTION_MAX, || cluster.status());
    status["term"].as_u64().expect("a term")
}

mod full {
    use super::*;

    #[test]
    fn a_cut_in_one_direction_neither_stops_the_cluster_nor_makes_it_flap() {
        let cluster = Cluster::servers_on(Hosts::new(3));
        let hosts = cluster.hosts();
        let leader = cluster.leader();
        let deaf = (leader + 1) % 3;
        let all: Vec<_> = (0..3).map(|number| cluster.identity_of(number)).collect();
        let writers = Writers::start_with_failover(&all, 4, "oneway");
        hosts.cut(leader, deaf);
        // Wait long enough for many elections, in case the server that is cut off from the leader can trigger them.
        wait::pause(Duration::from_secs(5));
        let before = (writers.count(), term(&cluster));
        wait::pause(Duration::from_secs(5));
        let after = (writers.count(), term(&cluster));
        assert!(after.0 > before.0 + 50, "{before:?} {after:?}");
        assert!(after.1 <= before.1 + 1, "it flaps: {before:?} {after:?}");
        hosts.mend(leader, deaf);
        let acknowledged = writers.stop();
        cluster.wait_until_all_agree(&acknowledged);
    }

    #[test]
    fn cluster_status_finds_the_leader_that_its_first_server_has_lost() {
        let cluster = Cluster::servers_on(Hosts::new(3));
        let alone = (cluster.leader() + 1) % 3;
        cluster.hosts().isolate(alone);
        let says = |servers: &str, words: &str| {
            wait::until(words, ELECTION_MAX, || {
                let line = format!("cluster status --server {servers}");
                let said = cluster.skiff(&line).result()?;
                said.contains(words).then_some(()).ok_or(said)
            });
        };
        let first = format!("https://{}", cluster.address_of(alone));
        says(&first, "There is no leader");
        let all = format!("{first},{}", cluster.urls());
        says(&all, "2 of 3 voting servers are up");
    }
}
