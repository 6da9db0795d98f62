//! RabbitMQ files its data under its hostname, which version 0.3.0 did not keep.

use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::UP_MAX;
use skiff_tests::developer::Developer;
use skiff_tests::skiff::{binary, with_binary};
use skiff_tests::soak::compose::import_image;

/// Takes the next message, which must be this one.
fn receive(developer: &Developer, message: &str) {
    let client = "skiff compose exec worker amqp";
    developer.eventually(&format!("{client}-declare-queue -s broker -d -q messages"));
    let received = developer.ok(&format!("{client}-get -s broker -q messages"));
    assert_eq!(received, message);
}

#[test]
fn a_broker_of_version_0_3_keeps_its_messages() {
    let previous = installed("release-0.3.0/skiff");
    let mut developer = with_binary(&previous, || {
        let mut developer = Developer::start(&[], 0);
        import_image(&developer, "rabbitmq", [0]);
        developer.join(0..1);
        developer.ok(&format!(
            "cp {}/* .; skiff compose up
            skiff compose exec worker amqp-declare-queue -s broker -d -q messages
            for message in upgrade up restart change; do skiff compose exec worker amqp-publish -s broker -p -r messages -b $message; done",
            fixture("soak/compose/rabbitmq").display()
        ));
        developer
    });
    developer.world.cluster.restart_server();
    developer.world.cluster.agent("n0").terminate(UP_MAX);
    developer.join(0..1);
    developer.ok(&format!("ln -sf {} ~/bin/skiff", binary().display()));
    receive(&developer, "upgrade");
    for (message, command) in [
        ("up", "skiff compose up"),
        ("restart", "skiff compose restart"),
        ("change", "VERSION_broker=2 skiff compose up"),
    ] {
        developer.ok(command);
        receive(&developer, message);
    }
}
