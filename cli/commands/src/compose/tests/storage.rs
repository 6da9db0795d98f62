//! Tests of where volumes and mounted files are stored.

use super::*;

fn volumes(conversion: &Conversion) -> &Value {
    &conversion.steps[0].unit.objects[0]["spec"]["template"]["spec"]["volumes"]
}

#[test]
fn the_directory_of_a_volume_moves_into_its_claim_unless_that_has_data() {
    // Columns: case name, definition, existing directories, the bound claims, the directory that moves or else the claim.
    let cases = [
        ("new", "", "other_data", "", "shop-data"),
        ("a directory", "", "shop_data", "", "/shop_data"),
        ("of the former name", "", "old_data shop_data", "", "/old_data"),
        ("migrated to a claim", "", "shop_data", "shop-data", "shop-data"),
        ("new and external", "external: true", "", "", "data"),
        ("external", "external: true", "old_data", "", "/old_data"),
        ("named", "name: My.db", "My.db shop_data", "", "/My.db"),
        ("named by the project", "name: shop_db", "_db", "", "/_db"),
    ];
    for (case, definition, directories, claims, expected) in cases {
        let text = format!(
            "services: {{a: {{image: a, volumes: ['data:/d']}}}}\nvolumes: {{data: {{{definition}}}}}"
        );
        let set = |names: &str| names.split(' ').map(str::to_owned).collect();
        let target = Destination {
            directories: set(directories),
            claims: set("shop-data data"),
            bound_claims: set(claims),
            moves_directories: true,
            ..Destination::default()
        };
        let (conversion, _) = converted_for(&[("compose.yaml", &text)], &[], target);
        let volume = &volumes(&conversion)[0];
        let path = conversion.moves.keys().next();
        let path = path.and_then(|path| path.strip_prefix("/var/lib/skiff-volumes/default"));
        assert_eq!(
            path.or(volume["persistentVolumeClaim"]["claimName"].as_str()),
            Some(expected),
            "{case}"
        );
    }
}

#[test]
fn private_files_become_secrets_and_shared_directories_are_not_copied() {
    let text = "services:\n  a: {image: a, volumes: ['./a.key:/k:ro', './www:/w:ro']}\n  b: {image: b, volumes: ['./www:/w']}";
    let (conversion, _) = converted(&[("compose.yaml", text), ("a.key", "k"), ("www/x", "x")], &[]);
    let expected = json!([{"name": "a-a-key", "secret": {"secretName": "a-a-key", "defaultMode": 0o600}},
        {"name": "www", "hostPath": {"path": "/home/ann/shop/www"}}]);
    assert_eq!(*volumes(&conversion), expected);
}

#[test]
fn a_directory_whose_files_do_not_reach_the_service_is_named() {
    let large = "x".repeat(300 << 10);
    for (content, mount, expected) in [
        ("select", "./init:/init", "`:ro` gives it a copy"),
        (&large, "./init:/init:ro", "300 KiB, and the limit is 250 KiB"),
    ] {
        let text = format!("services: {{db: {{image: a, volumes: ['{mount}']}}}}");
        let (_, remarks) = converted(&[("compose.yaml", &text), ("init/a.sql", content)], &[]);
        assert!(remarks[0].ends_with(expected), "{remarks:?}");
    }
}
