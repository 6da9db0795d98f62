//! Compares `skiff compose convert` with `docker compose config`, and has a server check the manifests.
//!
//! The projects are those of `projects.txt`, or all below the directory `SKIFF_COMPOSE_PROJECTS`. A file `invocation` in
//! a project holds `NAME=VALUE` words for the environment, and flags.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize as _;
use serde_json::{Value, json};
use skiff_tests::clients::installed;
use skiff_tests::cluster::{Cluster, text};
use skiff_tests::skiff::{CommandOutput, binary, run};

/// Facts about one service, by a name such as `env PATH`.
type Facts = BTreeMap<String, Value>;

/// The beginning of a fact's name, and the warning that may explain its absence.
const WARNED: [(&str, &str); 3] = [
    ("port ", "is published twice"),
    ("label ", "not valid as an annotation's key"),
    ("name ", "does not resolve"),
];

/// The projects that Docker Compose 2 refuses or reads differently. Debian has that version, and Skiff follows version 5.
const NEWER_THAN_COMPOSE_2: [&str; 3] = ["commands", "include-with-override", "scalars"];

#[test]
fn projects_mean_the_same_as_in_docker_compose() {
    let cluster = Cluster::server();
    let given = std::env::var_os("SKIFF_COMPOSE_PROJECTS").map(PathBuf::from);
    let mut projects = given.as_deref().map_or_else(|| unpack(cluster.temp_dir()), find);
    let mut compose = Command::new(installed("docker-compose/bin/docker-compose"));
    let version = run(compose.args(["version", "--short"])).ok();
    if version.starts_with("2.") {
        projects.retain(|dir| !NEWER_THAN_COMPOSE_2.iter().any(|name| dir.ends_with(name)));
    }
    let (mut problems, mut compared, mut services) = (Vec::new(), 0, 0);
    for dir in &projects {
        let theirs = invoke(
            dir,
            &installed("docker-compose/bin/docker-compose"),
            "",
            "config --format json",
        );
        let ours = invoke(dir, &binary(), "compose convert --node n1 --namespace kube-public", "");
        let is_invalid = dir.to_string_lossy().contains("/invalid-");
        let found = match (theirs.code, ours.code) {
            (0, 0) if !is_invalid => {
                let config: Value = serde_json::from_str(&theirs.out.replace("$$", "$")).unwrap();
                (compared, services) =
                    (compared + 1, services + entries(&config["services"]).count());
                let file = cluster.file("manifests.yaml", &ours.out);
                let checked = cluster.skiff(&format!("apply --dry-run=server -f {file}")).result();
                let refusal = if ours.out.is_empty() { None } else { checked.err() };
                differences(&config, &ours).into_iter().chain(refusal).collect()
            }
            (1.., 1) if is_invalid => Vec::new(),
            (1.., 0 | 1) if given.is_some() => {
                println!(
                    "skipped {}: {}",
                    dir.display(),
                    theirs.err.lines().last().unwrap_or_default()
                );
                Vec::new()
            }
            codes => vec![format!("exit codes {codes:?}\n{}{}", theirs.err, ours.err)],
        };
        problems.extend(found.iter().map(|problem| format!("{}: {problem}", dir.display())));
    }
    println!("compared {services} services in {compared} of {} projects", projects.len());
    assert!(compared > 0 && problems.is_empty(), "{}", problems.join("\n"));
}

/// Writes the projects of `projects.txt`: `== NAME` begins a project, and `-- PATH` one of its files.
fn unpack(root: &Path) -> Vec<PathBuf> {
    let project = |project: &str| {
        let mut files = project.split("\n-- ");
        let dir = root.join(files.next().expect("a name"));
        for (name, content) in files.map(|file| file.split_once('\n').expect("a path")) {
            fs::create_dir_all(dir.join(name).parent().expect("a directory")).expect("a directory");
            fs::write(dir.join(name), format!("{content}\n").replace('␍', "\r"))
                .expect("the file is written");
        }
        dir
    };
    include_str!("projects.txt").split("\n== ").skip(1).map(project).collect()
}

fn find(dir: &Path) -> Vec<PathBuf> {
    let marks = "invocation compose.yaml compose.yml docker-compose.yaml docker-compose.yml";
    let is_project = marks.split(' ').any(|name| dir.join(name).is_file());
    let below = fs::read_dir(dir)
        .expect("a directory")
        .flatten()
        .filter(|entry| entry.file_type().expect("a file type").is_dir());
    below.flat_map(|entry| find(&entry.path())).chain(is_project.then(|| dir.to_owned())).collect()
}

fn invoke(dir: &Path, program: &Path, before: &str, after: &str) -> CommandOutput {
    let invocation = fs::read_to_string(dir.join("invocation")).unwrap_or_default();
    let mut command = Command::new(program);
    command.current_dir(dir).env_clear().envs([("HOME", dir), ("PWD", dir)]);
    for word in format!("{before} {invocation} {after}").split_whitespace() {
        match word.split_once('=') {
            Some((name, value)) => command.env(name, value),
            None => command.arg(word),
        };
    }
    run(&mut command)
}

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

fn list(items: &Value) -> impl Iterator<Item = &Value> {
    items.as_array().into_iter().flatten()
}

fn differences(config: &Value, ours: &CommandOutput) -> Vec<String> {
    let documents = serde_yaml::Deserializer::from_str(&ours.out);
    let objects: Vec<_> =
        documents.map(|deserializer| Value::deserialize(deserializer).expect("YAML")).collect();
    let mut workloads: BTreeMap<_, _> = objects
        .iter()
        .filter(|object| object["kind"] == "Pod" || object["kind"] == "Deployment")
        .map(|object| (text(&object["metadata"]["name"]), object))
        .collect();
    let mut found = Vec::new();
    for (name, service) in entries(&config["services"]) {
        let Some(workload) =
            workloads.remove(name.to_lowercase().replace(['_', '.'], "-").trim_matches('-'))
        else {
            found.push(format!("{name} is missing"));
            continue;
        };
        let (expected, actual) = (expected(config, name, service), actual(&objects, workload));
        for key in expected.keys().chain(actual.keys()).collect::<BTreeSet<_>>() {
            let [theirs, own] =
                [&expected, &actual].map(|facts| facts.get(key).unwrap_or(&Value::Null));
            let warned = |warning| {
                ours.err.lines().any(|line| {
                    line.contains(&format!("services.{name}")) && line.contains(warning)
                })
            };
            let agrees = theirs == own
                || key.starts_with("name ") && theirs.is_null()
                || own["copy"].is_object() && is_copy(theirs, &own["copy"])
                || own.is_null()
                    && WARNED
                        .iter()
                        .any(|(fact, warning)| key.starts_with(fact) && warned(warning));
            if !agrees {
                found.push(format!("{name}: {key} is {own}, in Docker Compose {theirs}"));
            }
        }
    }
    found.extend(workloads.keys().map(|name| format!("{name} is not in Docker Compose")));
    found
}

/// Whether `files`, in Base64 by name, have the content of a mount's source.
fn is_copy(source: &Value, files: &Value) -> bool {
    let path = PathBuf::from(source["path"].as_str().unwrap_or_default());
    let content = |name: &str| match source["content"].as_str() {
        Some(content) => Some(content.into()),
        None => fs::read(if path.is_dir() { path.join(name) } else { path.clone() }).ok(),
    };
    source["external"] == true
        || entries(files).count() == fs::read_dir(&path).map_or(1, Iterator::count)
            && entries(files)
                .all(|(name, bytes)| content(name) == BASE64_STANDARD.decode(text(bytes)).ok())
}

fn expected(config: &Value, name: &str, service: &Value) -> Facts {
    let project = text(&config["name"]);
    let mut facts = expected_mounts(config, service);
    let mut add = |key: String, value: &Value| _ = facts.insert(key, value.clone());
    add("image".into(), service.get("image").unwrap_or(&json!(format!("{project}-{name}"))));
    add(
        "command".into(),
        &list(&service["entrypoint"])
            .filter(|word| *word != "")
            .chain(list(&service["command"]))
            .cloned()
            .collect(),
    );
    add(
        "hostname".into(),
        if service["network_mode"] == "host" { &Value::Null } else { &service["hostname"] },
    );
    add("user".into(), &service["user"]);
    let limit = service.pointer("/deploy/resources/limits/memory").unwrap_or(&service["mem_limit"]);
    add("memory".into(), limit);
    let test = list(&service["healthcheck"]["test"]).skip(1).last();
    add("health".into(), &json!(test.filter(|_| service["healthcheck"]["disable"] != true)));
    for (field, fact) in [("environment", "env"), ("labels", "label"), ("annotations", "label")] {
        entries(&service[field]).for_each(|(key, value)| add(format!("{fact} {key}"), value));
    }
    if service["network_mode"] == "host" || service["network_mode"] == "none" {
        return facts;
    }
    for port in list(&service["ports"])
        .filter(|port| port["published"].is_string() && port["published"] != "0")
    {
        let (published, protocol) =
            (text(&port["published"]), text(&port["protocol"]).to_uppercase());
        let (ip, first) = (
            port["host_ip"].as_str().unwrap_or("0.0.0.0"),
            published.split('-').next().expect("a port"),
        );
        add(format!("port {ip}:{first}:{}/{protocol}", port["target"]), &json!(true));
    }
    let container = service.get("container_name").map_or(format!("{project}-{name}-1"), text);
    let mut names = vec![name.to_owned(), container];
    names.extend(service.get("hostname").map(text));
    for (network, settings) in entries(&service["networks"]) {
        names.extend(list(&settings["aliases"]).map(text));
        names.push(format!("{name}.{}", text(&config["networks"][network]["name"])));
    }
    let links = entries(&config["services"]).flat_map(|(_, other)| list(&other["links"]));
    names.extend(
        links.filter_map(|link| Some(link.as_str()?.strip_prefix(&format!("{name}:"))?.to_owned())),
    );
    for name in names.iter().filter(|name| name.split('.').all(|label| label.len() < 64)) {
        add(format!("name {}", name.trim_end_matches('.').to_lowercase()), &json!(true));
    }
    facts
}

fn clean(path: &Path) -> String {
    path.components().collect::<PathBuf>().display().to_string()
}

fn expected_mounts(config: &Value, service: &Value) -> Facts {
    let mut facts = Facts::new();
    for other in list(&service["volumes_from"]).map(text) {
        let other_mounts = json!({"volumes": config["services"][other.split(':').next().expect("a service")]["volumes"]});
        for (key, mut mount) in expected_mounts(config, &other_mounts) {
            if mount.is_object() {
                mount["ro"] = json!(mount["ro"] == true || other.ends_with(":ro"));
                facts.insert(key, mount);
            }
        }
    }
    let mut add = |dir: &str, target: &str, value| {
        _ = facts.insert(format!("mount {}", clean(&Path::new(dir).join(target))), value)
    };
    for tmpfs in
        list(&service["tmpfs"]).map(text).chain(service.get("shm_size").map(|_| "/dev/shm".into()))
    {
        add("/", tmpfs.split(':').next().expect("a path"), json!("tmpfs"));
    }
    for mount in list(&service["volumes"]) {
        let (source, ro) =
            (mount["source"].as_str().unwrap_or_default(), mount["read_only"] == true);
        let volume = &config["volumes"][source];
        let device = volume["driver_opts"]["device"].as_str().filter(|path| path.starts_with('/'));
        let value = match (text(&mount["type"]).as_str(), device) {
            ("tmpfs", _) => json!("tmpfs"),
            ("bind", _) | (_, Some(_)) => {
                json!({"path": clean(Path::new(device.unwrap_or(source))), "ro": ro})
            }
            _ if source.is_empty() => json!("anonymous"),
            _ => json!({"volume": volume["name"], "ro": ro, "below": mount["volume"]["subpath"]}),
        };
        add("/", &text(&mount["target"]), value);
    }
    for (field, dir) in [("configs", "/"), ("secrets", "/run/secrets")] {
        for used in list(&service[field]) {
            let definition = &config[field][text(&used["source"])];
            let value = match (definition.get("file"), definition.get("content")) {
                (Some(path), _) => json!({"path": path, "ro": true}),
                (_, Some(content)) => json!({"content": content}),
                // Docker Compose does not print content that comes from a variable either.
                _ => json!({"external": true}),
            };
            add(dir, &text(used.get("target").unwrap_or(&used["source"])), value);
        }
    }
    facts
}

fn actual(objects: &[Value], workload: &Value) -> Facts {
    let pod = workload.pointer("/spec/template").unwrap_or(workload);
    let container = &pod["spec"]["containers"][0];
    let mut annotations = pod["metadata"]["annotations"].clone();
    let options: Value =
        serde_json::from_str(&text(&annotations["compose.skiff.io/options"].take())).expect("JSON");
    let expand = |value: &Value| json!(text(value).replace("$$", "$"));
    let mut facts = Facts::new();
    let mut add = |key: String, value: &Value| _ = facts.insert(key, value.clone());
    add("image".into(), &container["image"]);
    add(
        "command".into(),
        &list(&container["command"]).chain(list(&container["args"])).map(expand).collect(),
    );
    // Docker makes one up too.
    if annotations["compose.skiff.io/default-hostname"].take().is_null() {
        let hostname = options.get("hostname").unwrap_or(&pod["spec"]["hostname"]);
        add("hostname".into(), hostname);
    }
    let ids = ["runAsUser", "runAsGroup"]
        .map(|field| container["securityContext"].get(field).map(Value::to_string));
    let ids = json!(ids.into_iter().flatten().reduce(|user, group| format!("{user}:{group}")));
    add("user".into(), options.get("user").unwrap_or(&ids));
    add("memory".into(), &json!(container["resources"]["limits"]["memory"].as_str().map(bytes)));
    add("health".into(), &json!(list(&container["readinessProbe"]["exec"]["command"]).last()));
    list(&container["env"]).for_each(|variable| {
        add(format!("env {}", text(&variable["name"])), &expand(&variable["value"]))
    });
    entries(&annotations).for_each(|(key, value)| add(format!("label {key}"), value));
    for port in list(&container["ports"]).filter(|port| port["hostPort"].is_number()) {
        let (ip, protocol) = (
            port["hostIP"].as_str().unwrap_or("0.0.0.0"),
            port["protocol"].as_str().unwrap_or("TCP"),
        );
        add(
            format!("port {ip}:{}:{}/{protocol}", port["hostPort"], port["containerPort"]),
            &json!(true),
        );
    }
    for service in objects
        .iter()
        .filter(|object| object["spec"]["selector"]["app"] == pod["metadata"]["labels"]["app"])
    {
        let (meta, spec) = (&service["metadata"], &service["spec"]);
        let aliases = meta["annotations"]["skiff.io/dns-aliases"].as_str().unwrap_or_default();
        let reaches_all = json!(
            spec["clusterIP"] == "None"
                && meta["annotations"]["compose.skiff.io/replicas"].is_string()
        );
        aliases
            .split(',')
            .chain(meta["name"].as_str())
            .for_each(|name| add(format!("name {name}"), &reaches_all));
    }
    for mount in list(&container["volumeMounts"]) {
        let volume = list(&pod["spec"]["volumes"])
            .find(|volume| volume["name"] == mount["name"])
            .expect("the volume of a mount");
        add(format!("mount {}", text(&mount["mountPath"])), &actual_mount(objects, volume, mount));
    }
    facts
}

fn bytes(quantity: &str) -> String {
    let number = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("", 0)]
        .into_iter()
        .find_map(|(unit, shift)| Some(quantity.strip_suffix(unit)?.parse::<u64>().ok()? << shift));
    number.map_or(quantity.to_owned(), |number| number.to_string())
}

fn actual_mount(objects: &[Value], volume: &Value, mount: &Value) -> Value {
    let object = |kind: &str, name: &Value| {
        objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == *name)
    };
    let ro = mount["readOnly"] == true;
    if let Some(claim) =
        object("PersistentVolumeClaim", &volume["persistentVolumeClaim"]["claimName"])
    {
        return json!({"volume": claim["metadata"]["annotations"]["compose.skiff.io/volume"], "ro": ro, "below": mount["subPath"]});
    }
    if let Some(source) = volume.get("hostPath") {
        return json!({"path": source["path"], "ro": ro});
    }
    if let Some(source) = volume.get("emptyDir") {
        return json!(if source["medium"] == "Memory" { "tmpfs" } else { "anonymous" });
    }
    let (texts, encoded) = match (
        object("ConfigMap", &volume["configMap"]["name"]),
        object("Secret", &volume["secret"]["secretName"]),
    ) {
        (Some(map), _) => (&map["data"], &map["binaryData"]),
        (_, Some(secret)) => (&secret["stringData"], &secret["data"]),
        _ => return json!({"external": true}),
    };
    let texts = entries(texts).map(|(name, content)| (name, BASE64_STANDARD.encode(text(content))));
    json!({"copy": texts.chain(entries(encoded).map(|(name, bytes)| (name, text(bytes)))).collect::<BTreeMap<_, _>>()})
}
