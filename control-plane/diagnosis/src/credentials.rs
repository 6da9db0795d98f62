//! Recognises the passwords in variables and commands.

/// The programs that take a password with a short flag, each with that flag.
const SHORT_FLAGS: [(&str, &str); 9] = [
    ("redis-cli", "-a"),
    ("valkey-cli", "-a"),
    ("mysql", "-p"),
    ("mariadb", "-p"),
    ("mongo", "-p"),
    ("curl", "-u"),
    ("sqlcmd", "-P"),
    ("mosquitto", "-P"),
    ("ldap", "-w"),
];

/// Whether the name of a variable or a flag suggests a credential.
#[must_use]
pub fn names_a_credential(name: &str) -> bool {
    let name = name.to_uppercase();
    ["PASS", "PWD", "TOKEN", "SECRET", "KEY", "AUTH"].iter().any(|word| name.contains(word))
}

/// Whether a text has a URL with a password.
#[must_use]
pub fn has_login(text: &str) -> bool {
    text.split("://").skip(1).any(|rest| {
        let authority = rest.split(['/', ' ']).next().unwrap_or_default();
        let login = authority.rsplit_once('@');
        login.is_some_and(|(login, _)| login.contains(':'))
    })
}

/// Whether a command line seems to have a password.
#[must_use]
pub fn has_password(command: &str) -> bool {
    passwords(&[command]).contains(&true)
}

/// For each word of a command, whether it seems to have a password. A word may be a script.
#[must_use]
pub fn passwords(words: &[impl AsRef<str>]) -> Vec<bool> {
    // A path, a shell variable and another flag are none.
    let is_value = |text: &str| text.trim_matches(['"', '\'']).starts_with(|c| !"/$-".contains(c));
    let mut short = Vec::new();
    let mut is_next = false;
    let mut found = Vec::new();
    for word in words {
        let mut has_one = has_login(word.as_ref());
        for token in word.as_ref().split_whitespace() {
            let (name, value) = token.split_once('=').unwrap_or((token, ""));
            let attached = short.iter().find_map(|flag| token.strip_prefix(flag));
            has_one |= is_next && is_value(token)
                || names_a_credential(name) && is_value(value)
                || attached.is_some_and(is_value);
            let is_flag = token.starts_with('-') || token.ends_with(':');
            is_next = attached == Some("")
                || is_flag && name == token && names_a_credential(name)
                || token == "Bearer";
            let program = token.rsplit('/').next().unwrap_or(token);
            let flags = SHORT_FLAGS.iter().filter(|(name, _)| program.starts_with(name));
            short.extend(flags.map(|(_, flag)| *flag));
        }
        found.push(has_one);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_with_a_password_are_found() {
        // `|` separates the words, and those with `*` have one.
        for command in [
            "redis-server|--requirepass|a*|--port|1",
            "app|--db-password=a*|--name=a|API_TOKEN=a*",
            "redis-cli|-a|a*|ping",
            "/usr/bin/mysqladmin|ping|-pa*",
            "curl|-u|ann:a*|-H|Authorization: Bearer a*|http://x",
            "sh|-c|PGPASSWORD=a* psql",
            "psql|postgres://ann:a*@db",
            "pg_isready|-p|5432|-a|b",
            "app|--tls-key|/run/key|--no-auth|--verbose",
            "sh|-c|redis-cli -a \"$PASSWORD\" ping",
        ] {
            let words: Vec<_> = command.split('|').collect();
            let expected: Vec<_> = words.iter().map(|word| word.contains('*')).collect();
            assert_eq!(passwords(&words), expected, "{command}");
        }
    }
}
