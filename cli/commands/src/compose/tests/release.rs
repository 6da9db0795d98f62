//! Tests builds, routes, the order of updates, and variables in Secrets.

use super::*;

fn up(fields: &str, variables: &str) -> (Conversion, Vec<String>) {
    let file = format!(
        "{{volumes: {{v: }}, secrets: {{s: {{environment: TOKEN}}}}, services: {{web: {{image: a, {fields}}}}}}}"
    );
    let target = Destination {
        is_up: true,
        images: [("web".into(), Default::default())].into(),
        ..Destination::default()
    };
    converted_for(&[("compose.yaml", &file), ("vars", variables)], &[], target)
}

#[test]
fn versions_overlap_only_if_that_is_wanted_and_possible() {
    for (fields, expected) in [
        ("expose: [80]", "Recreate"),
        ("HOST", "RollingUpdate"),
        ("deploy: {update_config: {order: start-first}}", "RollingUpdate"),
        ("HOST, deploy: {update_config: {order: stop-first}}", "Recreate"),
        ("HOST, ports: ['81:80']", "Recreate"),
        ("HOST, network_mode: host", "Recreate"),
        ("HOST, volumes: ['v:/v']", "Recreate"),
        ("HOST, volumes: ['/srv:/v']", "Recreate"),
        ("HOST, volumes: ['v:/v:ro', /cache]", "RollingUpdate"),
        ("HOST, volumes: ['v:/v'], scale: 2", "RollingUpdate"),
        ("HOST, volumes: ['v:/v'], FIRST", "RollingUpdate"),
        ("volumes: ['v:/v'], FIRST", "Recreate"),
        ("volumes: ['v:/v'], scale: 2, FIRST", "Recreate"),
    ] {
        let fields = fields.replace("FIRST", "deploy: {update_config: {order: start-first}}");
        let (converted, _) = up(&fields.replace("HOST", "x-skiff: {host: a.org, port: 80}"), "");
        assert_eq!(
            converted.steps[0].unit.objects[0]["spec"]["strategy"]["type"], expected,
            "{fields}"
        );
    }
}

#[test]
fn a_route_needs_a_name_and_one_port() {
    for (fields, expected) in [
        ("x-skiff: {host: a.org}", "no port is exposed"),
        ("x-skiff: {host: a.org}, expose: [1, 2]", "the ports [1, 2]"),
        ("x-skiff: {host: 'https://a.org', port: 1}", "not a host name"),
        ("x-skiff: {host: 10.0.0.1, port: 1}", "not a host name"),
        ("x-skiff: {hots: a.org}", "has only host"),
        ("x-skiff: {host: a.org, port: 1, check: up}", "not a path"),
        ("x-skiff: {check: /up}", "needs a host"),
        ("pre_start: [{user: root}]", "a command is required"),
        ("pre_start: [{command: a, per_replica: true}]", "runs once"),
        ("pre_start: [{command: a, volumes: [b]}]", "a step has only"),
    ] {
        let (_, remarks) = up(fields, "");
        assert!(remarks[0].starts_with('!') && remarks[0].contains(expected), "{remarks:?}");
    }
    let (converted, _) = up("x-skiff: {host: [A.org., a.lan]}, expose: [1]", "");
    assert_eq!(converted.steps[0].unit.route.served.certified, ["a.org"]);
}

#[test]
fn values_from_files_are_only_in_a_secret_that_changes_with_them() {
    let fields = "env_file: vars, environment: {B: open}";
    let [first, second] = ["A=one\nB=x", "A=two\nB=x"].map(|text| up(fields, text).0);
    let name = &first.shared[0]["metadata"]["name"];
    assert_ne!(name, &second.shared[0]["metadata"]["name"]);
    assert_eq!(first.shared[0]["data"], json!({"A": "b25l"}));
    let env = &crate::compose::marks::container(&first.steps[0].unit.objects[0])["env"];
    assert_eq!(
        env,
        &json!([{"name": "B", "value": "open"}, {"name": "A", "valueFrom": {"secretKeyRef": {"name": name, "key": "A"}}}])
    );
}

#[test]
fn the_fields_of_a_build_become_flags() {
    let fields = "build: {target: prod, args: [A=1, TAG, UNSET], pull: true, secrets: [s], ssh: [default], \
        extra_hosts: {h: 10.0.0.1}, ulimits: {nofile: 9}, additional_contexts: [x=../x, 'y=service:b_c']}";
    let (converted, remarks) = up(fields, "");
    assert_eq!(remarks, [""; 0]);
    let build = converted.steps[0].unit.build.as_ref().unwrap();
    assert_eq!(
        build.flags.join(" "),
        "--target=prod --pull --build-arg=A=1 --build-arg=TAG=1.2 --build-context=x=../x \
        --ulimit=nofile=9:9 --add-host=h:10.0.0.1 --ssh=default --secret=\"id=s\",\"env=SKIFF_BUILD_SECRET_0\""
    );
    assert_eq!(build.variables[0].1, "t0k3n");
    assert_eq!(build.bases, [("y".into(), "b-c".into())]);
}

#[test]
fn the_steps_of_pre_start_run_in_order_before_their_service() {
    let fields = "x-skiff: {host: a.org, port: 80}, entrypoint: serve, user: app, environment: {A: one}, volumes: ['v:/v'], \
        pre_start: [{command: chown app /v, user: '0'}, {command: [migrate], image: b, environment: [A=two]}]";
    let (converted, _) = up(fields, "");
    let order = converted.steps.iter().map(|step| {
        let after: Vec<_> = step.after.iter().map(|dependency| dependency.name.as_str()).collect();
        format!("{} {after:?}", step.unit.name)
    });
    assert_eq!(
        order.into_iter().collect::<Vec<_>>(),
        [
            "web-pre-start-1 []",
            r#"web-pre-start-2 ["web-pre-start-1"]"#,
            r#"web ["web-pre-start-1", "web-pre-start-2"]"#
        ]
    );
    let pod = |step: usize| &converted.steps[step].unit.objects[0];
    assert_eq!(pod(0)["metadata"]["labels"]["app"], "web-pre-start-1");
    let first = &pod(0)["spec"]["containers"][0];
    assert_eq!(first["args"], json!(["chown", "app", "/v"]));
    assert_eq!(first["securityContext"], json!({"runAsUser": 0}));
    assert_eq!(first["volumeMounts"][0]["mountPath"], "/v");
    assert!(first["command"].is_null() && first["startupProbe"].is_null());
    let second = &pod(1)["spec"]["containers"][0];
    assert_eq!(second["image"], "b");
    assert_eq!(second["env"], json!([{"name": "A", "value": "two"}]));
}

#[test]
fn jobs_are_refused() {
    let file = "{services: {a: {image: a}}, jobs: {b: {image: b}}}";
    let (_, remarks) = converted_for(&[("compose.yaml", file)], &[], Destination::default());
    assert!(remarks[0].starts_with('!'), "{remarks:?}");
}

#[test]
fn a_password_is_only_in_a_secret_however_it_is_spelled() {
    for fields in [
        "environment: {A: '${TOKEN}'}",
        "environment: ['A=x-${TOKEN:-none}']",
        "environment: [TOKEN]",
        "environment: {DSN: 'host=db password=t0k3n'}",
        "environment: {DB_PASSWORD: t0k3n}",
        "environment: {DB: 'postgres://app:t0k3n@db/app'}",
        "command: 'redis-server --requirepass ${TOKEN}'",
        "entrypoint: [sh, -c, 'login $TOKEN']",
        "healthcheck: {test: 'ping -p${TOKEN}'}",
        "healthcheck: {test: [CMD, ping, $TOKEN]}",
        "healthcheck: {test: [CMD, redis-cli, -a, t0k3n, ping]}",
        "command: 'redis-server --requirepass t0k3n'",
        "command: 'login my-t0k3n', environment: {PASSWORD: my-t0k3n}",
        "pre_start: [{command: 'migrate $TOKEN'}]",
        "pre_start: [{command: migrate, environment: {A: $TOKEN}}]",
    ] {
        let (converted, remarks) = up(fields, "");
        assert_eq!(remarks, [""; 0], "{fields}");
        let objects = converted.steps.iter().flat_map(|step| &step.unit.objects);
        let shown = objects.cloned().collect::<Value>().to_string();
        assert!(!shown.contains("t0k3n"), "{fields}: {shown}");
        let secret = converted.shared[0]["metadata"]["name"].as_str().unwrap();
        assert!(shown.contains(secret), "{fields}: {shown}");
    }
    let (plain, _) = up("command: run $TAG, environment: {A: '${NONE:-a}'}", "");
    assert_eq!(plain.shared, [] as [Value; 0]);
}

#[test]
fn the_origin_of_a_value_follows_an_override() {
    let base = "services: {web: {image: a, environment: {A: $TAG, B: b}}}";
    let other = "services: {web: {environment: [A=a, B=$TAG]}}";
    let files = [("compose.yaml", base), ("compose.override.yaml", other)];
    let target = Destination { is_up: true, ..Destination::default() };
    let secrets = converted_for(&files, &[], target).0.shared;
    let hidden: Value = secrets.iter().map(|secret| secret["data"].clone()).collect();
    assert_eq!(hidden, json!([{"B": "MS4y"}]));
}

#[test]
fn a_service_that_others_await_runs_to_its_end_whatever_its_restart_policy() {
    let file = "services: {migrate: {image: a, restart: always}, \
        web: {image: a, depends_on: {migrate: {condition: service_completed_successfully}}}}";
    let target = Destination { is_up: true, ..Destination::default() };
    let (converted, _) = converted_for(&[("compose.yaml", file)], &[], target);
    assert_eq!(converted.steps[0].unit.objects[0]["spec"]["restartPolicy"], "OnFailure");
}
