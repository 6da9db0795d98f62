//! Tests that convert whole in-memory Compose projects to manifests and warnings.

use std::io;
use std::path::Path;

use serde_json::{Value, json};
use snapbox::{assert_data_eq, str};

use super::convert::{self, Context, Conversion, Destination};
use super::diagnostic::{Diagnostics, Severity};
use super::files::{LocalFile, PathEntry, normalize_path};
use super::files_of;
use super::load::{Loader, SourceFile, Variables};
use super::project::ProjectName;

mod access;
mod binds;
mod extension;
mod loading;
mod release;
mod storage;

/// In-memory files, as pairs of name and content.
type Files<'a> = &'a [(&'a str, &'a str)];

/// Converts the files whose names start with `compose`, in order. Also returns the warnings, one per line.
fn converted(files: Files<'_>, profiles: &[&str]) -> (Conversion, Vec<String>) {
    converted_for(files, profiles, Destination::default())
}

/// Like [`converted`]. The project was formerly named `old`, and files named `*.key` are private to the user 1000.
fn converted_for(
    files: Files<'_>,
    profiles: &[&str],
    target: Destination,
) -> (Conversion, Vec<String>) {
    let (mut conversion, remarks) = with_policies(files, profiles, target);
    conversion.shared.retain(|object| object["kind"] != "NetworkPolicy");
    (conversion, remarks)
}

/// Like [`converted_for`], with the policies of the networks among the shared objects.
fn with_policies(
    files: Files<'_>,
    profiles: &[&str],
    target: Destination,
) -> (Conversion, Vec<String>) {
    let look = |path: &Path| -> io::Result<PathEntry> {
        let name = normalize_path(path.strip_prefix("/home/ann/shop").unwrap_or(path));
        let is_inside = |(file, _): &&(&str, &str)| file.starts_with(&format!("{name}/"));
        if let Some((_, text)) = files.iter().find(|(file, _)| *file == name) {
            let (mode, id) = if name.ends_with(".key") { (0o600, 1000) } else { (0o644, 0) };
            return Ok(PathEntry::File(LocalFile {
                content: text.as_bytes().to_vec(),
                mode,
                owner: (id, id),
            }));
        }
        let inside = files.iter().filter(is_inside);
        let mut names: Vec<String> = inside
            .filter_map(|(file, _)| Some(file[name.len() + 1..].split('/').next()?.to_owned()))
            .collect();
        names.dedup();
        Ok(if names.is_empty() { PathEntry::Missing } else { PathEntry::Directory(names) })
    };
    let remarks = Diagnostics::default();
    let set = [("TAG", "1.2"), ("TOKEN", "t0k3n")];
    let variables: Variables = set.map(|(n, v)| (n.to_owned(), v.to_owned())).into();
    let profiles: Vec<String> = profiles.iter().map(|&profile| profile.to_owned()).collect();
    let sources: Vec<_> = files
        .iter()
        .filter(|(name, _)| name.starts_with("compose"))
        .map(|(name, _)| SourceFile::at(name.into()))
        .collect();
    let value = match Loader::new(&look, &remarks).load(&sources, &variables) {
        Ok(value) => value,
        Err(error) => return (Conversion::default(), vec![error.line()]),
    };
    let context = Context {
        project: &ProjectName::new("shop", "old"),
        project_dir: Path::new("/home/ann/shop"),
        variables: &variables,
        in_cluster: &Variables::new(),
        profiles: &profiles,
        target: &Destination { namespace: "default".into(), node: Some("n1".into()), ..target },
        read_path: &look,
    };
    let conversion = convert::convert(value, &context, &remarks);
    for step in &conversion.steps {
        let template = skiff_operations::release::view::Template::of(&step.unit.objects[0]);
        assert!(template.container().exists(), "a release cannot read it");
    }
    let remarks = remarks.into_list().into_iter().map(|remark| {
        let is_error = remark.severity == Severity::Error;
        let mark = if is_error { "! " } else { "" };
        format!("{mark}{}: {}", remark.spot, remark.text)
    });
    (conversion, remarks.collect())
}

/// Converts a project whose service `web` has the given fields. Returns the objects and the warnings.
fn web(fields: &str) -> (Vec<Value>, Vec<String>) {
    let image = if fields.contains("image:") { "" } else { "image: 'web:1', " };
    let text = format!(
        "services:\n  web: {{{image}{fields}}}\n  db: {{image: 'db:1'}}\nvolumes: {{data: }}\n"
    );
    let (conversion, remarks) = converted(&[("compose.yaml", &text)], &[]);
    let web = conversion.steps.into_iter().filter(|step| step.unit.name == "web");
    (web.flat_map(|step| step.unit.objects).collect(), remarks)
}

/// A sample Compose project that uses most supported features.
const SHOP: &str = include_str!("../../tests/compose/compose.yaml");

#[test]
fn a_project_becomes_manifests_that_people_can_read() {
    let files =
        [("compose.yaml", SHOP), ("web.conf", "root = /srv\n"), ("db_password.txt", "s3cret")];
    let (conversion, remarks) = converted(&files, &[]);
    let texts: Vec<String> = files_of(&conversion)
        .into_iter()
        .map(|(name, text)| format!("# {name}.yaml\n{text}"))
        .collect();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compose/manifests.yaml");
    assert_data_eq!(texts.concat(), snapbox::Data::read_from(&file, None).raw());
    assert_data_eq!(
        remarks.join("\n"),
        str![[r#"
services.web.depends_on.db: manifests have no start order, so this service may restart until its dependency is up; `skiff compose up` waits instead
services.web.depends_on.migrate: manifests have no start order, so this service may restart until its dependency is up; `skiff compose up` waits instead
"#]]
    );
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table")]
fn fields_of_a_service_are_carried_over() {
    let container = "/spec/template/spec/containers/0";
    let pod = "/spec/template/spec";
    let cases = [
        ("command: npm run 'a b'", container, "args", json!(["npm", "run", "a b"])),
        ("entrypoint: [sh, -c], command: 'ls'", container, "command", json!(["sh", "-c"])),
        (
            "expose: [80, '53/udp']",
            container,
            "ports",
            json!([{"containerPort": 80}, {"containerPort": 53, "protocol": "UDP"}]),
        ),
        (
            "environment: {A: 1, B: , TAG: , C: '$$HOME'}",
            container,
            "env",
            json!([{"name": "A", "value": "1"}, {"name": "C", "value": "$HOME"},
                {"name": "TAG", "value": "1.2"}]),
        ),
        (
            "healthcheck: {test: [CMD, a], timeout: 1500ms}",
            container,
            "readinessProbe",
            json!({"exec": {"command": ["a"]}, "periodSeconds": 30, "timeoutSeconds": 2,
                "failureThreshold": 3}),
        ),
        ("healthcheck: {disable: true, test: a}", container, "readinessProbe", Value::Null),
        (
            "user: '1:2', cap_add: [CAP_CHOWN], read_only: true",
            container,
            "securityContext",
            json!({"runAsUser": 1, "runAsGroup": 2, "capabilities": {"add": ["CHOWN"]},
                "readOnlyRootFilesystem": true}),
        ),
        (
            "mem_limit: 1g, cpus: 1.5, mem_reservation: 64m",
            container,
            "resources",
            json!({"limits": {"cpu": "1500m", "memory": "1Gi"}, "requests": {"cpu": "0", "memory": "64Mi"}}),
        ),
        (
            "pre_stop: [{command: save all}], stop_signal: 2",
            container,
            "lifecycle",
            json!({"preStop": {"exec": {"command": ["save", "all"]}}, "stopSignal": "SIGINT"}),
        ),
        ("image: web", container, "imagePullPolicy", json!("IfNotPresent")),
        ("image: 'host:5000/web'", container, "imagePullPolicy", json!("IfNotPresent")),
        ("image: 'web@sha256:ab'", container, "imagePullPolicy", Value::Null),
        (
            "tmpfs: '/run:size=1m'",
            pod,
            "volumes",
            json!([{"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}]),
        ),
        (
            "volumes: [/var/run/docker.sock:/d.sock]",
            pod,
            "volumes",
            json!([{"name": "docker-sock", "hostPath": {"path": "/var/run/docker.sock"}}]),
        ),
        (
            "volumes: [data:/a, ./b:/b]",
            pod,
            "nodeSelector",
            json!({"kubernetes.io/hostname": "n1"}),
        ),
        (
            "extra_hosts: ['a:10.0.0.1', 'b=::1']",
            pod,
            "hostAliases",
            json!([{"ip": "10.0.0.1", "hostnames": ["a"]}, {"ip": "::1", "hostnames": ["b"]}]),
        ),
        ("stop_grace_period: 1m30s", pod, "terminationGracePeriodSeconds", json!(90)),
        ("network_mode: host, ports: ['80:80']", pod, "hostNetwork", json!(true)),
        ("platform: linux/aarch64/v8", pod, "nodeSelector", json!({"kubernetes.io/arch": "arm64"})),
        ("scale: 3", "/spec", "replicas", json!(3)),
        ("deploy: {replicas: '2'}, scale: 3", "/spec", "replicas", json!(2)),
        ("ports: ['80:80']", "/spec", "strategy", json!({"type": "Recreate"})),
        ("restart: on-failure", "/spec", "restartPolicy", json!("OnFailure")),
        ("restart: no, labels: [a=b]", "/metadata", "annotations/a", json!("b")),
    ];
    for (fields, at, name, expected) in cases {
        let (objects, remarks) = web(fields);
        let found = objects[0].pointer(&format!("{at}/{name}"));
        assert_eq!(*found.unwrap_or(&Value::Null), expected, "{fields}: {remarks:?}");
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table")]
fn unsupported_fields_are_reported() {
    let cases = [
        (
            "ulimits: {nofile: 1, rtprio: 5}",
            "services.web.ulimits.rtprio: left out; this limit needs `cap_add: [SYS_NICE]`",
        ),
        ("oom_score_adj: 5", "services.web.oom_score_adj: not supported; ignored"),
        ("x-own: 5, tty: false, links: []", ""),
        (
            "deploy: {update_config: {delay: 1s}}",
            "services.web.deploy.update_config.delay: not supported; ignored",
        ),
        (
            "sysctls: [net.core.somaxconn=9, net.ipv4.tcp_syncookies=0]",
            "services.web.sysctls.net.core.somaxconn: left out; `skiff compose up` sets it if every agent has \
                --allowed-unsafe-sysctls net.core.somaxconn",
        ),
        (
            "networks: {default: {ipv4_address: 10.0.0.9}}",
            "services.web.networks.default.ipv4_address: not supported; ignored",
        ),
        (
            "group_add: [video]",
            "services.web.group_add: the group video is left out; specify its numeric ID",
        ),
        (
            "ports: ['80']",
            "services.web.ports: Docker would choose a random host port; specify one, or the port is \
                 reachable only inside the cluster",
        ),
        (
            "network_mode: 'service:db'",
            "! services.web.network_mode: not supported: the service would have its own address, and its traffic would not pass through service:db; run both programs in one container",
        ),
        (
            "volumes: [/data]",
            "services.web.volumes: the anonymous volume /data is deleted with its container; name it to keep its data",
        ),
        (
            "volumes: ['./src:/src']",
            "services.web.volumes: mounted from /home/ann/shop/src on the pod's node",
        ),
        (
            "environment: {A: $NONE}",
            "services.web.environment.A: the variable NONE is not set; using an empty string",
        ),
        (
            "tmpfs: ['/a:size=50%']",
            "services.web.tmpfs: /a: the option size=50% is not supported; ignored",
        ),
        (
            "depends_on: {db: {condition: service_healthy}}",
            "services.web.depends_on.db: manifests have no start order, so this service may restart until \
                 its dependency is up; `skiff compose up` waits instead",
        ),
        (
            "image: a, build: ./a",
            "services.web.build: only `up` builds images: run `docker build -t a ./a`, then `skiff image load a`",
        ),
        (
            "image: , build: {context: a, dockerfile: D}",
            "services.web.build: only `up` builds images: run `docker build -t shop-web --file=a/D a`, then \
                 `skiff image load shop-web`",
        ),
        ("image: ", "! services.web: an image is required"),
        (
            "volume: ['data:/a']",
            "! services.web.volume: Compose has no such key; correct it, or remove it",
        ),
        (
            "ports: [{target: 1, published: 1, hostip: '::1'}]",
            "! services.web.ports.hostip: Compose has no such key; correct it, or remove it",
        ),
        (
            "ports: ['1-300:1-300']",
            "! services.web.ports: a range has at most 256 ports; split it, or use network_mode: host",
        ),
        (
            "ports: ['$NONE:80:80']",
            "! services.web.ports: the variable NONE is not set; set it, or write ${NONE:-} if it may be empty",
        ),
        ("ports: ['${NONE:-}:80:80']", ""),
        (
            "x-skiff: {host: 'a.$NONE', port: 80}",
            "! services.web.x-skiff.host: the variable NONE is not set; set it, or write ${NONE:-} if it may be empty",
        ),
        (
            "pre_stop: [{command: save, user: root}]",
            "! services.web.pre_stop: must be one hook with only a command; join the steps with `sh -c`",
        ),
        (
            "depends_on: [nobody]",
            "! services.web: depends on nobody, which is not defined or needs --profile",
        ),
        (
            "container_name: db",
            "services.web: the DNS name db is also used by service db and resolves only to that service",
        ),
        ("depends_on: [web]", "! services: dependency cycle among web"),
        ("volumes: ['none:/data']", "! services.web.volumes: volume \"none\" is not defined"),
        ("secrets: [none]", "! services.web.secrets: \"none\" is not defined"),
        (
            "ports: ['80:http']",
            "! services.web.ports: \"80:http\" is not a port such as 8080:80 or \
            127.0.0.1:53:53/udp",
        ),
        (
            "mem_limit: lots",
            "! services.web.mem_limit: \"lots\" is not an amount of memory such as \
            512m or 1gb",
        ),
        (
            "restart: sometimes",
            "! services.web.restart: \"sometimes\" is not one of always, unless-stopped, on-failure or no",
        ),
        (
            "environment: {A: '${B:?say B}'}",
            "! services.web.environment.A: the variable B must be set: say B",
        ),
    ];
    for (fields, expected) in cases {
        let (_, remarks) = web(fields);
        assert_eq!(remarks.join("\n"), expected, "{fields}");
    }
}

#[test]
fn aliases_links_and_container_names_become_services() {
    let text = "\
services:
  web: {image: a, links: ['my_db:database']}
  my_db: {image: b, container_name: main-db, networks: {default: {aliases: [db, my_db]}}}
  once: {image: c, restart: 'no'}
  a: {image: e, container_name: web, profiles: [far]}
  far: {image: d, profiles: [far], depends_on: [web]}
";
    let services = |profiles: &[&str]| {
        let (conversion, _) = converted(&[("compose.yaml", text)], profiles);
        let objects = conversion.steps.into_iter().flat_map(|step| step.unit.objects);
        let services = objects.filter(|object| object["kind"] == "Service");
        let shown = services.map(|service| {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let (name, app) = (&service["metadata"]["name"], &service["spec"]["selector"]["app"]);
            format!("{}→{}", text(name), text(app))
        });
        shown.collect::<Vec<_>>().join(" ")
    };
    let near = "my-db→my-db database→my-db db→my-db main-db→my-db once→once web→web";
    assert_eq!(services(&[]), near);
    assert_eq!(services(&["far"]), format!("a→a {near} far→far"));
}
