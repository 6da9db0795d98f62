//! Finds the invocations of `skiff` in a line of shell. Expands nothing: variables stay as they are written.

use std::iter::Peekable;
use std::str::Chars;

/// Words that may precede a program, in a shell or in a list of CI steps.
const PREFIXES: &str = "sudo env exec time watch if then else do while until ! ( { run:";

/// The words of each invocation, without redirections. The first word is the program.
pub(super) fn invocations(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    split(&mut line.chars().peekable(), &mut commands, None);
    commands.iter().flat_map(|words| of_skiff(words)).collect()
}

fn is_skiff(word: &str) -> bool {
    word == "skiff" || word.ends_with("/skiff")
}

fn of_skiff(words: &[String]) -> Vec<Vec<String>> {
    let is_prefix = |word: &str| {
        PREFIXES.split(' ').any(|prefix| prefix == word)
            || word.starts_with('-')
            || word.contains('=')
    };
    match words {
        [first, _, ..] if is_skiff(first) => vec![words.to_vec()],
        [first, rest @ ..] if first == "ssh" => {
            // ssh joins its arguments, and the remote shell splits them again.
            let starts = |word: &str| {
                word.split(' ').next().is_some_and(|part| part == "sudo" || is_skiff(part))
            };
            let remote = rest.iter().skip_while(|word| !starts(word));
            invocations(&remote.cloned().collect::<Vec<_>>().join(" "))
        }
        [first, _user, rest @ ..] if first == "-u" => of_skiff(rest),
        [first, rest @ ..] if is_prefix(first) => of_skiff(rest),
        _ => Vec::new(),
    }
}

/// Appends the simple commands up to `end`, including those in `$(…)`.
fn split(text: &mut Peekable<Chars<'_>>, commands: &mut Vec<Vec<String>>, end: Option<char>) {
    let mut words = Vec::new();
    loop {
        while text.next_if(|next| next.is_whitespace()).is_some() {}
        let Some(first) = text.peek().copied().filter(|first| *first != '#') else {
            break;
        };
        if Some(first) == end {
            text.next();
            break;
        }
        if text.next_if(|next| "|&;".contains(*next)).is_some() {
            commands.push(std::mem::take(&mut words));
            continue;
        }
        let found = word(text, commands, end);
        let operator = found.trim_start_matches(['1', '2']);
        // `<NAME>` is a placeholder.
        let is_redirection = !"'\"".contains(first)
            && (operator.starts_with('>') || (first == '<' && !found.contains('>')));
        if !is_redirection {
            words.push(found);
        } else if operator.trim_matches(['<', '>']).is_empty() {
            while text.next_if(|next| next.is_whitespace()).is_some() {}
            word(text, commands, end);
        }
    }
    commands.push(words);
}

fn word(
    text: &mut Peekable<Chars<'_>>,
    commands: &mut Vec<Vec<String>>,
    end: Option<char>,
) -> String {
    let mut word = String::new();
    let mut quote = None;
    let ends = |next: char| next.is_whitespace() || next == ';' || Some(next) == end;
    while let Some(next) = text.next_if(|next| quote.is_some() || !ends(*next)) {
        match (quote, next) {
            (Some(open), _) if next == open => quote = None,
            (Some('\''), _) => word.push(next),
            (None, '\'' | '"') => quote = Some(next),
            (_, '\\') => word.extend(text.next()),
            (_, '$') if text.next_if_eq(&'(').is_some() => {
                split(text, commands, Some(')'));
                word += "$OUTPUT";
            }
            _ => word.push(next),
        }
    }
    word
}

#[test]
fn invocations_are_found_in_shell_lines() {
    let cases = [
        ("skiff get pods # skiff no", "get,pods"),
        ("A=b sudo -E -u ann ./skiff ui", "ui"),
        ("skiff a 2>&1 | grep b && skiff c > d; skiff e <f", "a c e"),
        (r#"skiff a '{"b": "|"}' "c;d" <E>"#, r#"a,{"b": "|"},c;d,<E>"#),
        ("ssh -L 1:b:2 HOST sudo skiff ui", "ui"),
        ("ssh HOST 'skiff a; skiff b'", "a b"),
        ("x=$(skiff a) skiff b c-$(date +%F)", "a b,c-$OUTPUT"),
        ("sudo install skiff /usr/local/bin/", ""),
        ("kubectl config set-cluster skiff --server a", ""),
    ];
    for (line, expected) in cases {
        let found = invocations(line);
        let found: Vec<_> = found.iter().map(|words| words[1..].join(",")).collect();
        assert_eq!(found.join(" "), expected, "{line}");
    }
}
