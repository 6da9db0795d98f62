use super::*;

fn self_signed(node: &str) -> Identity {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    let pem = params.self_signed(&key).expect("a certificate").pem();
    Identity {
        pair: format!("{pem}{}", key.serialize_pem()),
        ca: pem,
        instance: "skiff-a1b2c3".into(),
    }
}

#[test]
fn an_identity_is_kept_for_its_node_only() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = IdentityStore::open(&dir.path().join("agent")).expect("a home");
    assert!(home.identity("n1").expect("readable").is_none());
    let identity = self_signed("n1");
    home.store(&identity).expect("kept");
    let found = home.identity("n1").expect("readable").expect("there");
    assert_eq!(found.pair, identity.pair);
    assert!(matches!(home.identity("n2"), Err(IdentityError::OtherNode { .. })));
    let elsewhere = Identity { instance: "skiff-ffffff".into(), ..identity };
    assert!(matches!(home.store(&elsewhere), Err(IdentityError::OtherCluster { .. })));
    let mode = fs::metadata(dir.path().join("agent").join(PAIR)).expect("a file").permissions();
    assert_eq!(mode.mode() & 0o777, 0o600);
}

#[test]
fn the_name_of_the_cluster_outlives_its_ca() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = IdentityStore::open(dir.path()).expect("a home");
    let before = self_signed("n1");
    for (name, text) in [(PAIR, &before.pair), (CA, &before.ca)] {
        home.write(name, text).expect("as an older agent left it");
    }
    let found = || home.identity("n1").expect("readable").expect("there");
    let named = found().instance;
    assert_eq!(named, instance_from_ca(&before.ca).expect("a CA"));
    home.store_instance(&named).expect("kept");
    let renewed = Identity { instance: named.clone(), ..self_signed("n1") };
    home.store(&renewed).expect("kept");
    assert_eq!(found().instance, named);
    assert_ne!(found().ca, before.ca);
}

#[test]
fn an_agent_keeps_its_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = IdentityStore::open(dir.path()).expect("a home");
    let key = home.key().expect("a key");
    assert_eq!(home.key().expect("a key"), key, "the answer to joining may be lost");
    assert!(home.identity("n1").expect("readable").is_none());
    let joined = self_signed("n1");
    home.store(&joined).expect("kept");
    let key = home.key().expect("a key");
    assert!(joined.pair.ends_with(&key) && key.starts_with(KEY_BEGIN));
}

#[test]
fn certificates_are_renewed_at_two_thirds_of_their_life() {
    let validity = Validity { from: Millis(0), until: Millis(90_000) };
    let cases = [
        ("fresh", 0, 60),
        ("half way", 30_000, 30),
        ("due", 60_000, 0),
        ("expired", 100_000, 86_400),
        ("the clock stands before its life", -1, 86_400),
    ];
    for (name, now, seconds) in cases {
        assert_eq!(validity.renew_in(Millis(now)), Duration::from_secs(seconds), "{name}");
    }
}

#[test]
fn requests_name_the_node() {
    let key = KeyPair::generate().expect("a key").serialize_pem();
    let made = request("n1", key).expect("a request");
    assert!(made.csr.contains("BEGIN CERTIFICATE REQUEST"));
}

#[test]
fn the_next_key_outlives_a_crash_and_is_never_the_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let home = || IdentityStore::open(dir.path()).unwrap();
    let (old, next) = (home().key().unwrap(), home().next_key().unwrap());
    assert_ne!(old, next);
    assert_eq!(home().next_key().unwrap(), next, "a crash before the answer");
    assert_eq!(home().key().unwrap(), old);
    home().write(PAIR, &next).unwrap();
    let third = home().next_key().unwrap();
    assert_ne!(third, next, "a crash after the answer was kept");
    home().forget_next_key().unwrap();
    assert_ne!(home().next_key().unwrap(), third);
}
