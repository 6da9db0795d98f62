//! Tests the errors of files that cannot be loaded.

use super::*;

#[test]
fn a_refusal_names_its_one_cause() {
    let chain = |levels: usize| {
        let links = (0..levels).map(|at| format!("s{at}: {{extends: s{}}}, ", at + 1));
        format!("services: {{{}s{levels}: {{image: a}}}}", links.collect::<String>())
    };
    let defaults =
        format!("services: {{a: {{image: '{}{}'}}}}", "${A:-".repeat(33), "}".repeat(33));
    for (text, expected) in [
        ("include: compose.yaml", "compose.yaml: include: it leads back to itself"),
        ("services: {a: {extends: b}, b: {extends: a}}", "a.extends: it leads back to itself"),
        ("services: {a: {extends: b}}", "cannot extend service \"b\": it is not defined"),
        (&chain(33), "s32.extends: include and extends are nested more than 32 deep"),
        (&defaults, "variable defaults are nested more than 32 deep"),
        ("name:\u{a0}a\nservices: {}", "compose.yaml:1: replace the no-break space with a space"),
        ("services:\n\u{a0} a: {image: a}", "compose.yaml:2: replace the no-break space"),
        ("services:\n\ta: {image: a}", "compose.yaml:2: replace the tab with spaces"),
        ("```yaml\nservices: {}\n```", "compose.yaml:1: remove the Markdown fence"),
        ("services:\n  a:\n    image: {{ image }}", "compose.yaml:3: this is a template"),
    ] {
        let (_, remarks) = converted(&[("compose.yaml", text)], &[]);
        assert!(remarks[0].contains(expected), "{text}: {remarks:?}");
    }
    assert_eq!(converted(&[("compose.yaml", &chain(32))], &[]).1, [""; 0]);
}

#[test]
fn an_unreadable_file_is_told_from_a_large_one() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("large"), vec![b'#'; (3 << 20) + 1]).unwrap();
    let read_path = crate::compose::files::on_disk(dir.path());
    for (path, expected) in [
        ("large", "error: large: exceeds 3 MiB"),
        (".", "error: .: is a directory"),
        ("/dev/null", "error: /dev/null: not a regular file or a pipe"),
    ] {
        let remarks = Diagnostics::default();
        let loaded = Loader::new(&read_path, &remarks)
            .load(&[SourceFile::at(path.into())], &Variables::new());
        assert_eq!(loaded.unwrap_err().line(), expected);
    }
}
