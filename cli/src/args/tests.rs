//! Tests of the command-line definitions and value parsers.

mod documented;
mod help;
mod reference;
mod shell;

use std::time::Duration;

use clap::CommandFactory as _;
use skiff_commands::args::parse_timeout;

use super::*;

fn definition() -> clap::Command {
    crate::args::help::definition(Cli::command())
}

#[test]
fn the_cli_definition_is_valid() {
    definition().debug_assert();
}

#[test]
fn durations_are_parsed() {
    let cases = [
        ("0", Some(0)),
        ("30", Some(30)),
        ("30s", Some(30)),
        ("5m", Some(300)),
        ("1h30m", Some(5400)),
        ("1.5h", Some(5400)),
        ("2d1h", Some(49 * 3600)),
        ("-1", None),
        ("-5m", None),
        ("-x", None),
        ("", None),
        ("5", Some(5)),
        ("5w", None),
        ("m", None),
        ("1h2", None),
    ];
    for (text, expected) in cases {
        assert_eq!(parse_duration(text).ok(), expected.map(Duration::from_secs), "{text:?}");
    }
    assert_eq!(parse_timeout("-1").ok(), parse_duration("7d").ok());
}

#[test]
fn server_subcommands_are_parsed() {
    let good = [
        "cluster status -o json",
        "cluster add",
        "cluster add b --data-dir d --advertise h:1",
        "cluster remove b --force",
        "cluster promote 2",
        "cluster transfer --to b",
        "server --data-dir d --join https://a:1,https://b:1 --token t --name n",
        "server --data-dir d --storage-key-file k",
    ];
    for words in good {
        let words = ["skiff"].into_iter().chain(words.split(' '));
        assert!(Cli::try_parse_from(words.clone()).is_ok(), "{words:?}");
    }
    for words in ["cluster", "cluster remove", "cluster promote", "cluster add a b"] {
        let words = ["skiff"].into_iter().chain(words.split(' '));
        assert!(Cli::try_parse_from(words.clone()).is_err(), "{words:?}");
    }
}

#[test]
fn cluster_subcommands_are_parsed() {
    let good = [
        "cluster backup b.skiff",
        "cluster backup -",
        "cluster backup b.skiff --with-keys",
        "cluster restore b.skiff --data-dir d",
        "cluster restore b.skiff --data-dir d --name a --pki p --bump-revision 1",
        "cluster restore b.skiff --data-dir d --new-ca",
        "cluster restore b.skiff --data-dir d --pki p --new-ca",
        "cluster recover --yes",
        "cluster recover --data-dir d",
        "cluster recover --data-dir d --storage-key-file k",
        "cluster recover --data-dir d --report",
        "cluster recover --data-dir d --data-dir e --survivor s.json --yes --force",
    ];
    let bad = [
        ("cluster backup", "required"),
        ("cluster restore b.skiff", "--data-dir"),
        ("cluster restore --data-dir d", "FILE"),
        ("cluster restore b --data-dir d --bump-revision 0", "--bump-revision"),
        ("cluster recover --data-dir d --force", "--yes"),
        ("cluster recover --data-dir d --report --yes", "cannot be used with"),
        ("cluster recover --data-dir d --report --survivor s", "cannot be used with"),
    ];
    let parse = |words: &str| Cli::try_parse_from(["skiff"].into_iter().chain(words.split(' ')));
    for words in good {
        assert!(parse(words).is_ok(), "{words}");
    }
    for (words, expected) in bad {
        let error = parse(words).unwrap_err().to_string();
        assert!(error.contains(expected), "{words}: {error}");
    }
}
