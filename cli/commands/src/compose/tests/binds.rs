//! Tests of what relative bind mounts become.

use super::*;
use crate::compose::convert::binds::{DeployedMount, KnownPaths};

/// Converts services for a cluster. Returns each mount's source, or else the first error.
fn sources(services: &str, files: Files<'_>, paths: KnownPaths) -> String {
    let text = format!(
        "x-a: &a {{image: a}}\nservices: {{{services}}}\nconfigs: {{c: {{file: big}}}}\nvolumes: {{bound: {{driver_opts: {{o: bind, device: ./data}}}}, outer: {{external: true}}, nfs: {{driver_opts: {{type: nfs, o: addr=a, device: ':/x'}}}}}}"
    );
    let files = [&[("compose.yaml", text.as_str())], files].concat();
    let target = Destination { is_up: true, paths: Some(paths), ..Destination::default() };
    let (conversion, remarks) = converted_for(&files, &[], target);
    if let Some(error) = remarks.into_iter().find(|remark| remark.starts_with('!')) {
        return error;
    }
    let mut shown = Vec::new();
    for step in &conversion.steps {
        let template = skiff_operations::release::view::Template::of(&step.unit.objects[0]);
        for (volume, mount) in
            template.spec().volumes().iter().zip(template.container().volume_mounts())
        {
            let claim = volume.persistent_volume_claim().claim_name();
            shown.push(if volume.has_config_map() {
                let paths =
                    volume.config_map().items().iter().map(|item| format!(":{}", item.path()));
                format!("copy{}", paths.collect::<String>())
            } else if volume.has_empty_dir() {
                "empty".to_owned()
            } else if claim.is_empty() {
                volume.host_path().path().to_owned()
            } else {
                format!("{}[{}]", claim.rsplit_once('-').unwrap().0, mount.sub_path())
            });
        }
    }
    shown.join(" ")
}

fn known(circumstances: &str) -> KnownPaths {
    let mut known = KnownPaths::default();
    for word in circumstances.split_whitespace() {
        let deployed = |service: &str, host_path: Option<&str>| DeployedMount {
            service: service.into(),
            target: "/d".into(),
            host_path: host_path.map(str::to_owned),
        };
        match word.split_once('=').unwrap_or((word, "")) {
            ("on-node", _) => known.is_on_node = true,
            ("import", _) => known.is_import = true,
            ("claim", path) => drop(known.claims.insert(path.into())),
            ("recorded", path) => {
                drop(known.host_paths.insert(path.into(), path.replace('.', "/srv/old")))
            }
            ("copied", _) => known.deployed.push(deployed("s0", None)),
            (service, path) => known.deployed.push(deployed(service, Some(path))),
        }
    }
    known
}

#[test]
fn a_relative_path_is_never_silently_empty_and_stays_what_it_was() {
    let large = "x".repeat(251 << 10);
    let files = [
        ("data/pg/rows", "1"),
        ("conf/a.conf", "a"),
        ("conf/sites/b c.conf", "b"),
        ("a.conf", "a"),
        ("acme.json", ""),
        ("app.db", "SQLite format 3\0"),
        ("big", &large),
        ("static/big", &large),
    ];
    // Columns: case name, each service's volumes, what the cluster knows, the sources or a part of the refusal.
    #[rustfmt::skip]
    let rows = [
        ("read-only, with subdirectories", "./conf:/d:ro", "", "copy:a.conf:sites/b c.conf"),
        ("also on the node", "./a.conf:/d:ro", "on-node", "copy"),
        ("too large to send", "./static:/d:ro", "", "251 KiB, and the limit is 250 KiB. Put it into the image, or if it is data, `skiff compose import ./static`"),
        ("too large, on the node", "./static:/d:ro", "on-node", "/home/ann/shop/static"),
        ("read-only and missing", "./certs:/d:ro", "", "empty"),
        ("missing in another checkout", "./certs:/d:ro", "copied", "does not exist here"),
        ("writable, on the node", "./data:/d, ./a.conf:/e, ./new:/f", "on-node", "/home/ann/shop/data /home/ann/shop/a.conf /home/ann/shop/new"),
        ("a writable file", "./a.conf:/d", "", "copy"),
        ("that stays a copy on the node", "./a.conf:/d", "on-node copied", "copy"),
        ("an empty file", "./acme.json:/d", "", "is empty or an SQLite database"),
        ("a database", "./app.db:/d", "copied", "is empty or an SQLite database"),
        ("a directory with files", "./data:/d", "", "`skiff compose import ./data` copies it into a volume. If they are code"),
        ("the whole project", "./conf/..:/d, ./data:/e", "import", "shop-x[] shop-x[data]"),
        ("missing", "./new:/d", "", "shop-new[]"),
        ("a directory and its child", "./new/:/d; ./x/../new/a/b:/e:ro", "", "shop-new[] shop-new[a/b]"),
        ("a child of one that is only read", "./new:/d:ro; ./new/a:/e", "", "shop-new[] shop-new[a]"),
        ("a claim, with other files here", "./data:/d", "claim=./data", "shop-data[]"),
        ("a claim, on the node", "./data:/d", "claim=./data on-node recorded=./data", "shop-data[]"),
        ("a claim whose writer is gone", "./data:/d:ro", "claim=./data", "shop-data[]"),
        ("only a part of a claim", "./data/pg:/d", "claim=./data", "shop-data[pg]"),
        ("the parent of a claim", "./data:/d", "claim=./data/pg on-node", "would not show the files of ./data/pg"),
        ("a host path, from elsewhere", "./data:/d; ./data/pg:/e:ro", "recorded=./data", "/srv/old/data /srv/old/data/pg"),
        ("its parent", "./data/pg:/d; ./data:/e:ro", "recorded=./data/pg", "/srv/old/data/pg /srv/old/data"),
        ("deployed from another checkout", "./data:/d", "s0=/srv/old/data", "/srv/old/data"),
        ("and renamed", "./data:/d", "db=/srv/old/data", "/srv/old/data"),
        ("the checkout has moved on the node", "./data:/d", "recorded=./data on-node", "/home/ann/shop/data"),
        ("another directory was deployed", "./new:/d", "s0=/srv/old/data", "shop-new[]"),
        ("imported from the node", "./data:/d", "s0=/srv/old/data import", "shop-data[]"),
        ("a volume that is bound to it", "bound:/d; ./data:/e:ro", "", "has files here"),
        ("an absolute path", "/srv/data:/d", "", "/srv/data"),
        ("an absolute path of the project", "/home/ann/shop/data:/d", "", "write it as ./data"),
        ("an external volume", "outer:/d", "", "`skiff compose import outer`"),
        ("an NFS volume", "nfs:/d", "on-node", "the cluster has no volume shop-nfs"),
    ];
    for (case, volumes, circumstances, expected) in rows {
        let services = volumes.split(';').enumerate().map(|(number, volumes)| {
            let quoted: Vec<_> =
                volumes.split(',').map(|volume| format!("'{}'", volume.trim())).collect();
            format!("s{number}: {{<<: *a, volumes: [{}]}},", quoted.join(","))
        });
        let found = sources(&services.collect::<String>(), &files, known(circumstances));
        assert!(
            found == expected
                || found.starts_with('!') && expected.contains(' ') && found.contains(expected),
            "{case}: {found}"
        );
    }
}

#[test]
fn a_config_that_is_too_large_is_refused() {
    let large = "x".repeat(251 << 10);
    let found = sources("s0: {<<: *a, configs: [c]}", &[("big", &large)], known(""));
    assert!(found.contains("cannot send ./big: it takes at least 251 KiB"), "{found}");
}
