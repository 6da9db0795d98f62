//! Tests of which PKI files are created, reused and rejected, using directories on a real disk.

use std::fs::read_to_string;

use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::ca::SERVER_LIFETIME;
use super::*;

/// Reads a file from the `pki` subdirectory of a data directory.
fn file(dir: &tempfile::TempDir, name: &str) -> String {
    read_to_string(dir.path().join("pki").join(name)).unwrap()
}

fn names(dns: &str) -> ServerNames {
    ServerNames { dns: vec![dns.into()], ips: vec!["127.0.0.1".parse().unwrap()] }
}

#[test]
fn a_second_start_keeps_everything_and_new_names_renew_only_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let first = Pki::open(dir.path(), &names("one")).unwrap();
    let certificate = file(&dir, "server.crt");
    Pki::open(dir.path(), &names("one")).unwrap();
    assert_eq!(file(&dir, "server.crt"), certificate);
    let third = Pki::open(dir.path(), &names("two")).unwrap();
    assert_ne!(file(&dir, "server.crt"), certificate);
    assert_eq!(first.ca_hash(), third.ca_hash());
}

#[test]
fn a_ca_whose_files_do_not_fit_signs_nothing() {
    let other = tempfile::tempdir().unwrap();
    Pki::open(other.path(), &names("one")).unwrap();
    let foreign = |name| (name, file(&other, name));
    for (name, text) in [foreign("ca.key"), foreign("ca.crt"), ("ca.key", String::new())] {
        let dir = tempfile::tempdir().unwrap();
        Pki::open(dir.path(), &names("one")).unwrap();
        let certificate = file(&dir, "server.crt");
        std::fs::write(dir.path().join("pki").join(name), text).unwrap();
        let refused = Pki::open(dir.path(), &names("one")).err();
        assert!(matches!(refused, Some(PkiError::NoKey { .. })), "{name}");
        assert_eq!(file(&dir, "server.crt"), certificate, "{name}");
    }
}

#[test]
fn a_lost_directory_gives_no_new_ca() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), &names("one")).unwrap();
    pki.write_admin_kubeconfig(dir.path(), "https://one", &[]).unwrap();
    std::fs::remove_dir_all(dir.path().join("pki")).unwrap();
    let refused = Pki::open(dir.path(), &names("one")).err();
    assert!(matches!(refused, Some(PkiError::NoCa { .. })));
    assert!(!dir.path().join("pki/ca.key").exists());
}

#[test]
fn a_lost_ca_is_not_replaced_and_a_start_that_was_killed_is_repeated() {
    let cases = [
        // Columns: case name, missing files, whether the PKI opens.
        ("a restore without the key", ["ca.key"].as_slice(), false),
        ("without the certificate", &["ca.crt"], false),
        ("without both", &["ca.crt", "ca.key"], false),
        ("killed before the CA was there", &["ca.crt", "server.crt", "server.key"], true),
        ("killed before the server's key", &["server.crt"], true),
    ];
    for (name, lost, starts) in cases {
        let dir = tempfile::tempdir().unwrap();
        Pki::open(dir.path(), &names("one")).unwrap();
        for file in lost {
            std::fs::remove_file(dir.path().join("pki").join(file)).unwrap();
        }
        let refused = Pki::open(dir.path(), &names("one")).err();
        assert_eq!(refused.is_none(), starts, "{name}");
        let said = refused.map(|refused| refused.to_string());
        let names_it = said.is_none_or(|said| said.contains(&format!("{} is missing", lost[0])));
        assert!(names_it, "{name}");
    }
}

#[test]
fn a_key_without_its_certificate_is_replaced() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = Pki::open(dir.path(), &names("one")).unwrap();
    Pki::open(other_dir.path(), &names("one")).unwrap();
    let other = file(&other_dir, "server.key");
    // Simulate a server that was killed while renewing its key and certificate, so that they do not match.
    std::fs::write(dir.path().join("pki/server.key"), &other).unwrap();
    let again = Pki::open(dir.path(), &names("one")).unwrap();
    assert_eq!(again.ca_hash(), first.ca_hash());
    assert_ne!(file(&dir, "server.key"), other);
}

#[test]
fn a_node_gets_the_name_that_the_server_vouches_for_and_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), &names("one")).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["evil".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "skiff-admin");
    params.distinguished_name.push(DnType::OrganizationName, "system:masters");
    let csr = params.serialize_request(&key).unwrap().pem().unwrap();
    let sign = |csr: &str| pki.sign_node(pki.authorities().signing(), csr, "n1");
    let pem = sign(&csr).unwrap();
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let identity = crate::identity::auth::Identity::of_certificate(&der).unwrap();
    assert_eq!(&*identity.user, "system:node:n1");
    assert_eq!(*identity.groups, ["system:nodes", "system:authenticated"]);
    assert!(sign("nonsense").is_err());
}

#[test]
fn a_certificate_in_its_last_third_is_not_fresh() {
    let dir = tempfile::tempdir().unwrap();
    Pki::open(dir.path(), &names("one")).unwrap();
    let (certificate, now) = (file(&dir, "server.crt"), SystemTime::now());
    assert!(is_fresh(&certificate, now));
    assert!(!is_fresh(&certificate, now + SERVER_LIFETIME * 3 / 4));
    assert!(!is_fresh("nonsense", now));
}

#[test]
fn a_certificate_is_renewed_while_it_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), &names("one")).unwrap();
    let (certificate, now) = (file(&dir, "server.crt"), SystemTime::now());
    assert!(!pki.renew_if_due(now + SERVER_LIFETIME / 2).unwrap());
    assert_eq!(file(&dir, "server.crt"), certificate);
    let shown = pki.current().get();
    assert!(pki.renew_if_due(now + SERVER_LIFETIME * 3 / 4).unwrap());
    assert_ne!(file(&dir, "server.crt"), certificate);
    assert_ne!(pki.current().get().cert, shown.cert);
}

#[test]
fn a_joining_server_takes_the_ca_and_no_second_one() {
    let [first, second, third] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let founder = Pki::open(first.path(), &names("one")).unwrap();
    let adopt = |pki: &Pki| Pki::adopt_ca(second.path(), &pki.ca_pem(), &pki.ca_key_pem());
    adopt(&founder).unwrap();
    adopt(&founder).unwrap();
    let joined = Pki::open(second.path(), &names("two")).unwrap();
    assert_eq!(joined.ca_hash(), founder.ca_hash());
    let other = Pki::open(third.path(), &names("three")).unwrap();
    let refused = adopt(&other).unwrap_err().to_string();
    assert!(refused.contains("another cluster"), "{refused}");
}

#[test]
fn the_kubeconfig_names_all_servers_in_an_extension() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), &names("one")).unwrap();
    let all = ["https://10.0.0.1:6443", "https://[fd00::2]:6443"].map(str::to_owned);
    let path = pki.write_admin_kubeconfig(dir.path(), "https://127.0.0.1:6443", &all).unwrap();
    let text = std::fs::read_to_string(path).unwrap();
    let read: serde_yaml::Value = serde_yaml::from_str(&text).unwrap();
    let cluster = &read["clusters"][0]["cluster"];
    assert_eq!(cluster["server"], "https://127.0.0.1:6443");
    let extension = &cluster["extensions"][0];
    assert_eq!(extension["name"], "skiff.io/servers");
    let urls: Vec<String> =
        serde_yaml::from_value(extension["extension"]["servers"].clone()).unwrap();
    assert_eq!(urls, all);
}

#[test]
fn secrets_are_readable_by_their_owner_only() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::open(dir.path(), &names("one")).unwrap();
    let path = pki.write_admin_kubeconfig(dir.path(), "https://127.0.0.1:6443", &[]).unwrap();
    for path in [path, dir.path().join("pki/ca.key"), dir.path().join("pki/server.key")] {
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", path.display());
    }
}

#[test]
fn only_a_node_of_this_cluster_may_use_a_certificate_that_is_not_valid_yet() {
    use rustls::server::danger::ClientCertVerifier as _;
    let [ours, foreign] =
        [(); 2].map(|()| Ca::read(Ca::generate().unwrap(), Path::new("ca.crt")).unwrap());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ours.der().clone()).unwrap();
    let verifier = rustls::server::WebPkiClientVerifier::builder(roots.into());
    let verifier = AllowExpired(verifier.build().unwrap());
    let earlier = SystemTime::UNIX_EPOCH.elapsed().unwrap().saturating_sub(SERVER_LIFETIME);
    let earlier = rustls::pki_types::UnixTime::since_unix_epoch(earlier);
    for (name, ca, user, group, expected) in [
        ("a node", &ours, "system:node:n1", "system:nodes", true),
        ("a user", &ours, ADMIN, MASTERS, false),
        ("foreign", &foreign, "system:node:n1", "system:nodes", false),
    ] {
        let (pem, _) = ca.issue_client(user, group, NODE_LIFE).unwrap();
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        assert_eq!(verifier.verify_client_cert(&der, &[], earlier).is_ok(), expected, "{name}");
    }
}
