//! Tests of queues and gangs, with the Job controller and the scheduler.

use super::*;
use crate::controllers::driver;
use crate::controllers::workloads::job::{CONTROLLER, order};
use crate::schedule::Cluster;

/// A namespace with a quota of four pods, on a node with two CPUs.
fn team(is_queue: bool) -> World {
    let (mut world, quota) = with(Kind::ResourceQuota, json!({"hard": {"pods": "4"}}));
    let annotations = json!({"skiff.io/queue": is_queue.to_string()});
    world.patch(&quota, json!({"metadata": {"annotations": annotations}}));
    let status = json!({"allocatable": {"cpu": "2", "pods": "110"},
        "conditions": [{"type": "Ready", "status": "True"}]});
    world.patch(&Key::cluster(Kind::Node, "n1"), json!({"status": status}));
    world
}

fn add_group(world: &mut World, name: &str, least: usize) {
    let spec = json!({"schedulingPolicy": {"gang": {"minCount": least}}});
    world.put(json!({"apiVersion": "scheduling.k8s.io/v1beta1", "kind": "PodGroup",
        "metadata": {"name": name, "namespace": "d"}, "spec": spec}));
}

/// Submits a Job a second after the previous one. An empty `group` is none.
fn submit(world: &mut World, group: &str, pods: usize, cpu: &str) -> Key {
    submit_with(world, group, pods, cpu, json!({}))
}

fn submit_with(world: &mut World, group: &str, pods: usize, cpu: &str, mut pod: Value) -> Key {
    world.wait(1);
    let resources = json!({"requests": {"cpu": cpu}});
    pod["containers"] = json!([{"name": "c", "image": "i", "resources": resources}]);
    if !group.is_empty() {
        pod["schedulingGroup"] = json!({"podGroupName": group});
    }
    let spec = json!({"parallelism": pods, "template": {"spec": pod}});
    world.admit(Kind::Job, spec).unwrap()
}

/// The writes of a new leader's first scheduler pass.
fn scheduler_pass(world: &mut World) -> Vec<crate::Write> {
    let mut stamper = world.stamper();
    let mut cluster = Cluster::read(&world.state);
    driver::schedule(&mut cluster, &world.state, &mut stamper).unwrap_or_default()
}

/// Runs the scheduler and the controllers until neither writes.
fn run_scheduler(world: &mut World) {
    for _ in 0..20 {
        let writes = scheduler_pass(world);
        if writes.is_empty() {
            return;
        }
        world.apply(writes);
        world.settle();
    }
    panic!("the scheduler and the Job controller do not converge");
}

/// A running batch pod of another team.
fn occupy(world: &mut World, cpu: &str) -> Key {
    world.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "other"}}));
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}});
    let spec = json!({"nodeName": "n1", "restartPolicy": "Never", "containers": [container]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "x", "namespace": "other"}, "spec": spec});
    world.put(pod).key().clone()
}

/// Ends a pod, or the pods of a Job.
fn finish(world: &mut World, key: &Key) {
    let object = world.state.get(key).unwrap();
    let pods = world
        .state
        .owned_by(&object.meta().uid)
        .chain([object])
        .filter(|object| object.kind() == Kind::Pod);
    for pod in pods.map(|pod| pod.key().clone()).collect::<Vec<_>>() {
        world.change(&pod, |pod| pod["status"]["phase"] = "Succeeded".into());
    }
    world.settle();
    run_scheduler(world);
}

fn patch_node(world: &mut World, patch: Value) {
    world.patch(&Key::cluster(Kind::Node, "n1"), patch);
    run_scheduler(world);
}

/// The STATUS column of a Job, and the number of its pods.
fn shown(world: &World, job: &Key) -> String {
    let value = world.value(job);
    let status = crate::kinds::job::status(&value);
    format!("{status} {}", skiff_api::json::int(&value, "/status/active"))
}

#[test]
fn a_gang_that_cannot_run_has_no_pods_and_blocks_no_other_job() {
    let rows = [
        ("too many pods", "g", 5, 5, "100m", "gang exceeds quota"),
        ("too much CPU", "g", 3, 3, "1", "gang exceeds nodes"),
        ("too few members", "g", 4, 3, "100m", "gang is incomplete"),
        ("no PodGroup", "typo", 3, 3, "100m", "gang is incomplete"),
    ];
    for is_queue in [true, false] {
        for (name, group, least, pods, cpu, expected) in rows {
            let mut world = team(is_queue);
            add_group(&mut world, "g", least);
            let gang = submit(&mut world, group, pods, cpu);
            let next = submit(&mut world, "", 4, "100m");
            let expected = format!("Queued ({expected}) 0");
            assert_eq!(shown(&world, &gang), expected, "{name}");
            assert_eq!(shown(&world, &next), "Running 4", "{name}");
        }
    }
}

#[test]
fn a_gang_gets_all_of_its_quota_or_none() {
    for (is_queue, expected) in [(true, "#1 for quota"), (false, "for quota")] {
        let mut world = team(is_queue);
        add_group(&mut world, "g", 3);
        let first = submit(&mut world, "", 2, "100m");
        let gang = submit(&mut world, "g", 3, "100m");
        assert_eq!(shown(&world, &gang), format!("Queued ({expected}) 0"));
        world.patch(&first, json!({"spec": {"parallelism": 1}}));
        run_scheduler(&mut world);
        assert_eq!(shown(&world, &gang), "Running 3");
    }
}

#[test]
fn several_jobs_can_form_one_gang() {
    let mut world = team(true);
    add_group(&mut world, "g", 3);
    let master = submit(&mut world, "g", 1, "100m");
    assert_eq!(shown(&world, &master), "Queued (gang is incomplete) 0");
    let workers = submit(&mut world, "g", 2, "100m");
    run_scheduler(&mut world);
    assert_eq!(shown(&world, &master), "Running 1");
    assert_eq!(shown(&world, &workers), "Running 2");
}

#[test]
fn a_gang_that_waits_for_nodes_holds_no_quota_and_still_gets_its_turn() {
    let mut world = team(true);
    add_group(&mut world, "g", 3);
    let other = occupy(&mut world, "1");
    let gang = submit(&mut world, "g", 3, "600m");
    let beside = submit(&mut world, "", 4, "0");
    let later = submit(&mut world, "", 1, "0");
    run_scheduler(&mut world);
    assert_eq!(shown(&world, &gang), "Queued (#1 for nodes) 0");
    assert_eq!(shown(&world, &beside), "Running 4");
    assert_eq!(shown(&world, &later), "Queued (#1 for quota) 0");
    finish(&mut world, &other);
    assert_eq!(shown(&world, &gang), "Queued (#1 for quota) 0");
    assert_eq!(shown(&world, &later), "Queued (#2 for quota) 0");
    finish(&mut world, &beside);
    assert_eq!(shown(&world, &gang), "Running 3");
    assert_eq!(shown(&world, &later), "Running 1");
    assert_eq!(world.state.pods_on("").count(), 0);
}

#[test]
fn a_job_behind_the_reservation_gives_its_quota_to_the_gang() {
    let mut world = team(true);
    add_group(&mut world, "g", 2);
    let other = occupy(&mut world, "1");
    let gang = submit(&mut world, "g", 2, "1");
    let small = submit(&mut world, "", 3, "100m");
    run_scheduler(&mut world);
    assert_eq!(shown(&world, &small), "Queued (for nodes) 3");
    finish(&mut world, &other);
    assert_eq!(shown(&world, &gang), "Running 2");
    assert_eq!(shown(&world, &small), "Queued (#1 for quota) 0");
}

#[test]
fn a_gang_that_loses_its_room_after_admission_gives_its_quota_back() {
    type Loss = fn(&mut World);
    let rows: [(&str, Loss, &str); 3] = [
        (
            "a cordon",
            |world| patch_node(world, json!({"spec": {"unschedulable": true}})),
            "gang exceeds nodes",
        ),
        (
            "a lost node",
            |world| patch_node(world, json!({"status": {"conditions": []}})),
            "gang exceeds nodes",
        ),
        ("another team", |world| drop(occupy(world, "1")), "#1 for nodes"),
    ];
    for (name, loss, expected) in rows {
        let mut world = team(true);
        add_group(&mut world, "g", 2);
        let gang = submit(&mut world, "g", 2, "1");
        let room = scheduler_pass(&mut world);
        world.apply(room);
        world.settle();
        assert_eq!(world.active().len(), 2, "{name}");
        loss(&mut world);
        run_scheduler(&mut world);
        assert_eq!(shown(&world, &gang), format!("Queued ({expected}) 0"), "{name}");
    }
}

#[test]
fn a_waiting_gang_that_no_longer_fits_leaves_the_queue() {
    for (before, expected) in [(1, "#1 for nodes"), (3, "#1 for quota")] {
        let mut world = team(true);
        add_group(&mut world, "g", 2);
        submit(&mut world, "", before, "100m");
        run_scheduler(&mut world);
        let gang = submit(&mut world, "g", 2, "1");
        let next = submit(&mut world, "", 1, "100m");
        run_scheduler(&mut world);
        assert_eq!(shown(&world, &gang), format!("Queued ({expected}) 0"));
        patch_node(&mut world, json!({"status": {"allocatable": {"cpu": "1500m"}}}));
        assert_eq!(shown(&world, &gang), "Queued (gang exceeds nodes) 0");
        assert_eq!(shown(&world, &next), "Running 1");
    }
}

/// Two gangs of two Jobs, submitted in turns while the quota is full. It has room for one gang, or for half of each.
#[test]
fn gangs_of_several_jobs_start_whole() {
    for is_queue in [true, false] {
        let mut world = team(is_queue);
        let first = submit(&mut world, "", 4, "0");
        ["a", "b"].iter().for_each(|name| add_group(&mut world, name, 4));
        let jobs = ["a", "b", "a", "b"].map(|group| submit(&mut world, group, 2, "100m"));
        finish(&mut world, &first);
        let pods = |world: &World| jobs.each_ref().map(|job| shown(world, job) == "Running 2");
        let started = pods(&world);
        let is_b = started == [false, true, false, true] && !is_queue;
        assert!(is_b || started == [true, false, true, false], "{started:?}");
        for (job, _) in jobs.iter().zip(started).filter(|(_, has)| *has) {
            finish(&mut world, job);
        }
        assert_eq!(pods(&world), started.map(|has| !has));
    }
}

#[test]
fn a_gang_whose_first_job_has_pods_is_completed_or_withdrawn() {
    type Event = fn(&mut World, &Key);
    let rows: [(&str, Event, &str); 4] = [
        ("nothing", |_, _| {}, "Running 2"),
        (
            "suspended",
            |world, job| world.change(job, |job| job["spec"]["suspend"] = true.into()),
            "Queued (gang is incomplete) 0",
        ),
        (
            "deleted",
            |world, job| world.apply(vec![crate::Write::remove(world.state.get(job).unwrap())]),
            "Queued (gang is incomplete) 0",
        ),
        (
            "a pod takes the quota",
            |world, _| {
                let spec = json!({"containers": [{"name": "c", "image": "i"}], "nodeName": "n1"});
                world.put(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d"}, "spec": spec}));
            },
            "Queued (gang exceeds quota) 0",
        ),
    ];
    for (name, event, expected) in rows {
        let mut world = team(true);
        add_group(&mut world, "g", 4);
        let [first, second] = [2; 2].map(|pods| submit(&mut world, "g", pods, "100m"));
        let room = scheduler_pass(&mut world);
        world.apply(room);
        for job in [&first, &second, &first] {
            world.step(&CONTROLLER, job);
        }
        assert_eq!(world.active().len(), 2, "{name}");
        event(&mut world, &second);
        world.settle();
        run_scheduler(&mut world);
        assert_eq!(shown(&world, &first), expected, "{name}");
    }
}

#[test]
fn a_gang_with_a_member_that_can_have_no_pods_holds_nothing() {
    let rows = [
        (json!({"nodeSelector": {"gpu": "yes"}}), "gang exceeds nodes"),
        (json!({"priorityClassName": "typo"}), "gang is incomplete"),
    ];
    for (pod, expected) in rows {
        let mut world = team(true);
        add_group(&mut world, "g", 4);
        let first = submit(&mut world, "g", 2, "100m");
        let second = submit_with(&mut world, "g", 2, "100m", pod);
        run_scheduler(&mut world);
        for job in [first, second] {
            assert_eq!(shown(&world, &job), format!("Queued ({expected}) 0"));
        }
    }
}

#[test]
fn a_gang_in_a_queue_preempts_only_with_its_real_pods() {
    let mut world = team(true);
    add_group(&mut world, "g", 2);
    let victim = occupy(&mut world, "1");
    let urgent = json!({"priorityClassName": "system-node-critical"});
    submit_with(&mut world, "g", 2, "1", urgent);
    let room = scheduler_pass(&mut world);
    assert!(room.iter().all(|write| write.key().kind == Kind::PodGroup));
    run_scheduler(&mut world);
    assert!(world.state.get(&victim).unwrap().meta().deletion.is_some());
    assert_eq!(world.active().len(), 2);
}

#[test]
fn only_eight_gangs_of_a_queue_wait_for_nodes() {
    let mut world = team(true);
    occupy(&mut world, "2");
    let gangs: Vec<_> = (0..9)
        .map(|number| {
            let group = format!("g{number}");
            add_group(&mut world, &group, 2);
            submit(&mut world, &group, 2, "1")
        })
        .collect();
    run_scheduler(&mut world);
    assert_eq!(shown(&world, &gangs[7]), "Queued (#8 for nodes) 0");
    assert_eq!(shown(&world, &gangs[8]), "Queued (#1 for quota) 0");
    world.patch(&gangs[0], json!({"spec": {"suspend": true}}));
    run_scheduler(&mut world);
    assert_eq!(shown(&world, &gangs[8]), "Queued (#8 for nodes) 0");
}

#[test]
fn a_job_that_leaves_the_queue_wakes_those_behind_it() {
    let mut world = team(true);
    let [_, second, third, fourth] = [4; 4].map(|pods| submit(&mut world, "", pods, "100m"));
    let change = crate::Change {
        was: world.state.get(&second).cloned(),
        now: None,
        revision: world.state.revision(),
    };
    assert_eq!(order::wakes(&world.state, &change), [third, fourth]);
}
