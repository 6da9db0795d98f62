use super::*;

/// The flags that a file with these bytes adds to an agent's command line, or the error.
fn added(flags: &str, bytes: &[u8]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.yaml");
    std::fs::write(&path, bytes).unwrap();
    let line = format!("skiff agent --config {} {flags}", path.display());
    let line: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
    match expand(line.clone()) {
        Ok(all) => all[line.len()..].join(std::ffi::OsStr::new(" ")).into_string().unwrap(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn keys_become_flags() {
    let cases: [(&str, &[u8], &str); 12] = [
        ("empty", b"", ""),
        ("comments only", b"# a\n\n---\n# b\n", ""),
        ("BOM, CRLF", b"\xef\xbb\xbfname: a\r\n", "--name=a"),
        ("UTF-16", b"\xff\xfel\0o\0g\0:\0 \0o\0f\0f\0", "--log=off"),
        ("JSON", br#"{"name": "a"}"#, "--name=a"),
        ("list", b"label: [a=1, b=2]", "--label=a=1 --label=b=2"),
        ("map", b"label: {a: 1}", "--label=a=1"),
        ("empty list", b"label:\n#- a=1\n", ""),
        ("on", b"gateway: true\nlog-json: yes", "--gateway --log-json"),
        ("off", b"gateway: false\nlog-json: off", ""),
        ("address", b"gateway: 0.0.0.0:81", "--gateway=0.0.0.0:81"),
        ("negative", b"pod-pids-limit: -1", "--pod-pids-limit=-1"),
    ];
    for (name, bytes, expected) in cases {
        assert_eq!(added("", bytes), expected, "{name}");
    }
}

#[test]
fn a_flag_overrides_the_file() {
    let file = b"name: a\nlabel: [a=1]\ntoken: t\nlog: warn";
    let flags = "--name b --label b=2 --token-file f";
    assert_eq!(added(flags, file), "--log=warn");
}

#[test]
fn errors_name_the_line() {
    let cases: [(&[u8], &str); 13] = [
        (b"# nmae\r\nlog: off\r\nnmae: a", ":3: unknown key \"nmae\""),
        (b"dataDir: a", ":1: unknown key \"dataDir\"; write data-dir"),
        (b"label:\n  zone: a\nzone: a", ":3: unknown key"),
        (b"config: other.yaml", ":1: unknown key"),
        (b"\nnode-ip: 1.2.3", ":2: node-ip: invalid value '1.2.3'"),
        (b"name: 1.10", ":1: name: YAML reads the value as"),
        (b"name:", ":1: name: the value is missing"),
        (b"name: [a, b]", ":1: name: expected a single value"),
        (b"log-json: maybe", ":1: log-json: expected true or false"),
        (b"# a\n--name=a", ":2: expected lines of the form"),
        (b"```yaml\nname: a\n```", ":1: remove the Markdown fence"),
        (b"log: off\nname:\xc2\xa0a\na: b", ":2: replace the no-break"),
        (b"name: \xfc", "save it as UTF-8"),
    ];
    for (bytes, expected) in cases {
        let said = added("", bytes);
        assert!(said.contains(expected), "{expected}: {said}");
    }
}

#[test]
fn rewriting_keeps_comments_and_unchanged_lines() {
    let old = "# mine\nname: 'a' # why\nlabel:\n- a=1\n- b=2\nlog: warn\n";
    let mut settings = file::parse(Role::Agent, "", old).unwrap();
    assert_eq!(rewrite(Role::Agent, old, &settings), old);
    settings.set("label", "c=3");
    settings.set("gateway", ON);
    settings.set("data-dir", "/a: b\n#c");
    for old in [old, "", "{log: warn, label: [a=1]}"] {
        let new = rewrite(Role::Agent, old, &settings);
        assert_eq!(file::parse(Role::Agent, "", &new).unwrap(), settings);
    }
    let new = rewrite(Role::Agent, old, &settings);
    assert!(new.starts_with("# mine\nname: 'a' # why\nlog:"), "{new}");
}
