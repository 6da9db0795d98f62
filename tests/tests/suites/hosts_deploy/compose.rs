//! Builds, updates and private images of a Compose project.

use skiff_tests::developer::{Developer, HOST};
use skiff_tests::given::BUSYBOX;
use skiff_tests::registry::{PASSWORD, Registry};

const PROJECT: &str = r#"
services:
  base: {build: ., deploy: {replicas: 0}}
  web:
    x-skiff: {host: web.test}
    build:
      additional_contexts: {parent: "service:base"}
      args: [WORD]
      secrets: [token]
      network: none
      target: wanted
      dockerfile_inline: |
        FROM parent AS wanted
        ARG WORD
        ENV WORD=$$WORD
        RUN --mount=type=secret,id=token ["/busybox", "grep", "built", "/run/secrets/token"]
        FROM scratch
secrets: {token: {environment: WORD}}
"#;

mod full {
    use super::*;

    #[test]
    fn a_project_is_built_and_updated_without_a_gap() {
        let mut developer = Developer::start(&[HOST], 1);
        developer.join(0..2);
        let _path = developer.world.cluster.file("developer/app/compose.yaml", PROJECT);
        developer.ok("echo WORD=-built >.env; says 'not a public name' skiff compose up");
        let traffic = super::super::requests(&developer, "web.test");
        developer.ok(
            "edit 2; says 'service web unchanged' skiff compose up
            says 'service web configured' skiff compose up --build
            says Running skiff compose ps
            says v2-built skiff compose logs web
            fails 'no service db' skiff compose logs -f db
            fails 'runs from a Compose file' skiff deploy
            docker context create own --docker host=$DOCKER_HOST; unset DOCKER_HOST; docker context use own
            for version in 3 4; do
                edit $version; docker buildx build -qt app-web .; skiff image load app-web
                says 'service web configured' skiff compose up
            done
            docker context use default",
        );
        developer.eventually("says v4 get web.test");
        traffic.assert_no_failure("the updates");
        developer.ok("says 'route web deleted' skiff compose down");
    }

    #[test]
    fn private_images_use_a_copied_login_or_a_wildcard_with_the_containerd_store() {
        let mut developer = Developer::start(&[0], 1);
        developer.join(0..1);
        let registry = Registry::on(developer.world.hosts(), 0);
        let docker = developer.world.docker(0);
        docker.busybox_image(BUSYBOX);
        let [first, second] =
            ["first:1", "second:1"].map(|name| registry.push(&docker, BUSYBOX, name));
        let login = &registry.secret("", "", PASSWORD)["stringData"][".dockerconfigjson"];
        let _path =
            developer.world.cluster.file("developer/.docker/config.json", login.as_str().unwrap());
        let wildcard = registry.address.replace("127.", "*.");
        developer.ok(&format!(r#"echo 'services: {{a: {{image: "{first}", command: sleep 600}}}}' >compose.yaml
            fails --with-registry-auth skiff compose up --timeout 5s
            says 'No resources' skiff get secret
            skiff compose up --with-registry-auth --timeout 2m
            says 'service a unchanged' skiff compose up
            skiff create secret docker-registry any --docker-server '{wildcard}' --docker-username good --docker-password '{PASSWORD}'
            skiff patch serviceaccount default -p '{{"imagePullSecrets": [{{"name": "any"}}]}}'
            skiff create deployment b --image {second} -- sleep 600
            skiff rollout status deployment/b --timeout 2m"#));
    }
}
