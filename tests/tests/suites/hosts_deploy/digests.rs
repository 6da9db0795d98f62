//! A pulled image outlives its place in the registry, in both of Docker's image stores.

use skiff_tests::developer::{Developer, HOST};
use skiff_tests::given::BUSYBOX;
use skiff_tests::registry::{PASSWORD, Registry};

/// The nodes `n0` and `n1`, and a project whose service `web` runs `app:latest` of a private registry.
struct Site {
    registry: Registry,
    developer: Developer,
    image: String,
}

const BACKUP: &str = "echo a-password >~/password
    skiff backup schedule main --to node/n0 --suspend --password-file ~/password; skiff backup now";

impl Site {
    /// The nodes in `containerd` use that image store.
    fn start(containerd: &[usize]) -> Self {
        let mut developer = Developer::start(containerd, 0);
        developer.join(0..2);
        let registry = Registry::on_each(developer.world.hosts(), &[0, 1, HOST]);
        let image = format!("{}/app", registry.address);
        let cluster = &developer.world.cluster;
        let login = &registry.secret("", "", PASSWORD)["stringData"][".dockerconfigjson"];
        let _path = cluster.file("developer/.docker/config.json", login.as_str().expect("a login"));
        let project = format!(
            "services: {{web: {{image: '{image}', restart: always, stop_grace_period: 1s}}}}"
        );
        let _path = cluster.file("developer/app/compose.yaml", &project);
        developer.world.docker(HOST).busybox_image(BUSYBOX);
        developer.ok(&format!("docker create --name base {BUSYBOX}"));
        Self { registry, developer, image }
    }

    /// Runs a script, in which `on NODE …` is `docker` on a node, and `runs VERSION` checks the service.
    fn script(&self, script: &str) -> String {
        let [n0, n1] = [0, 1].map(|node| self.developer.world.docker(node).host.expect("a socket"));
        format!(
            r#"IMAGE={}; n0={n0}; n1={n1}
            on() {{ docker -H ${{!1}} "${{@:2}}"; }}
            runs() {{ says "is $1" skiff compose exec web sh -c 'echo is $VERSION'; }}
            {script}"#,
            self.image
        )
    }

    fn ok(&self, script: &str) -> String {
        self.developer.ok(&self.script(script))
    }

    fn eventually(&self, script: &str) {
        self.developer.eventually(&self.script(&format!("exec >&2; {script}")));
    }

    /// Moves the tag to a new image, and returns its digest.
    fn publish(&self, version: &str) -> String {
        let said = self.ok(&format!(
            "docker commit --change 'ENV VERSION={version}' base $IMAGE >/dev/null; docker push $IMAGE"
        ));
        said.split_whitespace()
            .rfind(|word| word.starts_with("sha256:"))
            .expect("a digest")
            .to_owned()
    }

    /// Removes an image from a node, once its last container is gone.
    fn prune(&self, node: &str, digest: &str) {
        self.eventually(&format!(
            "on {node} image prune -af; fails 'No such image' on {node} image inspect $IMAGE@{digest}"
        ));
    }

    /// Waits until a node has pulled a digest, and has given it the tag that keeps it.
    fn await_image(&self, node: &str, digest: &str) {
        self.eventually(&format!("says skiff.io/fetched on {node} image inspect $IMAGE@{digest}"));
    }
}

/// No pod runs on `n0` while the registry has the images.
fn fail_over_and_roll_back(containerd: &[usize]) {
    let site = Site::start(containerd);
    let first = site.publish("one");
    site.ok(&format!(
        "on n1 pull -q $IMAGE; skiff cordon n0
        skiff compose up --with-registry-auth; says {first} skiff releases 1"
    ));
    site.await_image("n1", &first);
    let second = site.publish("two");
    site.ok(&format!("skiff compose up --pull; runs two; {BACKUP}; skiff uncordon n0"));
    site.publish("three");
    for digest in [&first, &second] {
        site.await_image("n0", digest);
        site.registry.lose("app", digest);
    }
    // On `n1`, the tag has moved away from the first image.
    site.ok("on n0 image prune -f; on n1 image prune -f
        skiff cordon n0; skiff rollback --yes; runs one; skiff uncordon n0");
    site.developer.world.hosts().isolate(1);
    site.eventually("says NodeLost skiff get pods -o wide; grep 'Running.*n0' ~/output; runs one");
    site.developer.world.hosts().rejoin(1);
    site.eventually("says Running skiff get pods; [ $(wc -l <~/output) = 2 ]");
    site.ok(&format!(
        "skiff cordon n1; skiff rollback 2 --yes; runs two
        fails '{second}, which its registry has lost' skiff backup drill default"
    ));
}

#[test]
fn a_service_fails_over_and_rolls_back_without_its_registry_in_the_containerd_store() {
    fail_over_and_roll_back(&[0, 1]);
}

mod full {
    use super::*;

    #[test]
    fn a_service_fails_over_and_rolls_back_without_its_registry_in_the_classic_store() {
        fail_over_and_roll_back(&[]);
    }

    #[test]
    fn a_digest_that_is_lost_everywhere_is_named_with_its_remedy() {
        let site = Site::start(&[1]);
        let first = site.publish("one");
        site.ok(&format!(
            "skiff cordon n1; skiff compose up --with-registry-auth; skiff uncordon n1; {BACKUP}
            says 'The drill passed' skiff backup drill default; [[ $(<~/output) != *registry* ]]"
        ));
        site.await_image("n1", &first);
        let second = site.publish("two");
        site.registry.lose("app", &first);
        site.prune("n1", &first);
        site.eventually(
            "fails 'Node n1 cannot take over' skiff status --all; grep 'up --pull' ~/output",
        );
        site.ok("skiff drain n0");
        site.eventually("skiff why deployment/web >~/why || true; grep 'not have this digest' ~/why; grep 'up --pull' ~/why");
        site.ok("skiff compose down");
        site.prune("n0", &first);
        site.ok(&format!(
            "fails '--pull deploys what the tag means now' skiff compose up
            fails --use-tags skiff backup restore project/app; grep 'has lost that digest' ~/output
            says 'No resources' skiff get deployment
            says 'gets '$IMAGE@{second} skiff backup restore project/app --use-tags; runs two
            skiff compose up --pull; runs two"
        ));
    }

    #[test]
    fn an_image_that_no_node_has_seen_is_tried_again_and_then_refused() {
        let site = Site::start(&[0, 1]);
        site.ok("fails 'nothing was deployed' skiff compose up --with-registry-auth --force
            fails 'nothing was deployed' skiff compose up --pull never
            says 'No resources' skiff get deployment
            docker commit --change 'VOLUME /data' base $IMAGE
            skiff compose up --with-registry-auth >~/up 2>&1 &
            until grep -q 'again in' ~/up; do kill -0 $!; sleep 0.1; done
            kill -STOP $!; docker push -q $IMAGE; kill -CONT $!; wait $!
            says 'web keeps /data in the volume' cat ~/up");
    }

    #[test]
    fn an_unpinned_service_is_named_and_keeps_its_image_until_its_next_release() {
        let site = Site::start(&[0]);
        site.ok("docker commit --change 'ENV VERSION=local' base $IMAGE; docker save $IMAGE | on n0 load
            skiff cordon n1; says 'web is not pinned' skiff compose up --with-registry-auth");
        let digest = site.publish("one");
        site.ok(&format!(
            "skiff compose pull; skiff compose restart; runs local
            skiff compose up; runs one; says {digest} skiff releases 2"
        ));
    }
}
