//! Validation of names, labels and other short strings. Each function returns a list of problems in Kubernetes' exact
//! wording, which is empty if the string is valid.

/// Validation messages for one string.
pub(crate) type Problems = Vec<&'static str>;
/// A function that validates a string, such as [`dns_label`].
pub(crate) type Format = fn(&str) -> Problems;

const OVER_63: &str = "must be no more than 63 bytes";
const OVER_253: &str = "must be no more than 253 bytes";

const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters \
    or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', \
    regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric \
    characters, '-' or '.', and must start and end with an alphanumeric character (e.g. \
    'example.com', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const QUALIFIED: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and \
    must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or \
    '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const QUALIFIED_PARTS: &str = "a qualified name must consist of alphanumeric characters, '-', '_' \
    or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  \
    or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with \
    an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')";
const LABEL_VALUE: &str = "a valid label must be an empty string or consist of alphanumeric \
    characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. \
    'MyValue',  or 'my_value',  or '12345', regex used for validation is \
    '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
const CONFIG_KEY: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or \
    '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is \
    '[-._a-zA-Z0-9]+')";
const DNS_1035: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', \
    start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or \
    'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
const WILDCARD: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS \
    subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an \
    alphanumeric character (e.g. '*.example.com', regex used for validation is \
    '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const ENV_NAME: &str = "a valid environment variable name must consist only of printable ASCII \
    characters other than '='";

/// Validates a name that only has to be a single URL path segment, as for roles and bindings.
pub(crate) fn path_segment(text: &str) -> Problems {
    match text {
        "." | ".." => vec!["may not be '.' or '..'"],
        _ if text.contains(['/', '%']) => vec!["may not contain '/' or '%'"],
        _ if text.contains(char::is_control) => vec!["may not contain control characters"],
        _ if text.len() > 253 => vec![OVER_253],
        _ => Vec::new(),
    }
}

/// Validates an RFC 1123 label, as for namespaces, containers and volumes.
pub(crate) fn dns_label(text: &str) -> Problems {
    failed([(text.len() > 63, OVER_63), (!is_dns_label(text), LABEL)])
}

/// Validates a DNS-1035 label, which must start with a letter.
pub(crate) fn dns_1035_label(text: &str) -> Problems {
    let is_valid = is_dns_label(text) && text.starts_with(|first: char| first.is_ascii_lowercase());
    failed([(text.len() > 63, OVER_63), (!is_valid, DNS_1035)])
}

/// Validates an Ingress host: a DNS subdomain whose first label may be `*`.
pub(crate) fn host(text: &str) -> Problems {
    if !text.contains('*') {
        return dns_subdomain(text);
    }
    let is_valid = text.strip_prefix("*.").is_some_and(is_subdomain);
    failed([(text.len() > 253, OVER_253), (!is_valid, WILDCARD)])
}

/// Validates a domain name with at least two labels. A trailing dot is allowed.
pub(crate) fn domain(text: &str) -> Problems {
    let text = text.strip_suffix('.').unwrap_or(text);
    let problems = dns_subdomain(text);
    if problems.is_empty() && !text.contains('.') {
        return vec!["should be a domain with at least two segments separated by dots"];
    }
    problems
}

/// Validates an RFC 1123 subdomain, the name format of most kinds.
pub(crate) fn dns_subdomain(text: &str) -> Problems {
    let is_valid = is_subdomain(text);
    failed([(text.len() > 253, OVER_253), (!is_valid, SUBDOMAIN)])
}

/// Validates a qualified name, `[domain/]name`, as for label, annotation and taint keys.
pub(crate) fn qualified(text: &str) -> Problems {
    let (prefix, name) = match text.split_once('/') {
        Some((_, rest)) if rest.contains('/') => return vec![QUALIFIED_PARTS],
        Some((prefix, name)) => (Some(prefix), name),
        None => (None, text),
    };
    let mut problems = Vec::new();
    match prefix {
        Some("") => problems.push("prefix part must be non-empty"),
        Some(prefix) if prefix.len() > 253 => {
            problems.push("prefix part must be no more than 253 bytes");
        }
        Some(prefix) if !is_subdomain(prefix) => problems.push(PREFIX),
        Some(_) | None => {}
    }
    if name.is_empty() {
        problems.push("name part must be non-empty");
    } else if name.len() > 63 {
        problems.push("name part must be no more than 63 bytes");
    }
    if !is_word(name) {
        problems.push(QUALIFIED);
    }
    problems
}

const PREFIX: &str = "prefix part a lowercase RFC 1123 subdomain must consist of lower case \
    alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character \
    (e.g. 'example.com', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";

/// Validates the value of a label or a taint.
pub(crate) fn label_value(text: &str) -> Problems {
    let is_valid = text.is_empty() || is_word(text);
    failed([(text.len() > 63, OVER_63), (!is_valid, LABEL_VALUE)])
}

/// Validates a ConfigMap or Secret key, which may be used as a file name.
pub(crate) fn config_key(text: &str) -> Problems {
    let is_valid = !text.is_empty() && text.bytes().all(is_word_byte);
    let mut problems = failed([(text.len() > 253, OVER_253), (!is_valid, CONFIG_KEY)]);
    match text {
        "." => problems.push("must not be '.'"),
        ".." => problems.push("must not be '..'"),
        _ if text.starts_with("..") => problems.push("must not start with '..'"),
        _ => {}
    }
    problems
}

/// Validates the name of an environment variable.
pub(crate) fn env_name(text: &str) -> Problems {
    let is_allowed = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'=';
    failed([(text.is_empty() || !text.bytes().all(is_allowed), ENV_NAME)])
}

/// Validates the name of an HTTP header.
pub(crate) fn header_name(text: &str) -> Problems {
    let is_valid = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    failed([(!is_valid, "a valid HTTP header must consist of alphanumeric characters or '-'")])
}

/// Validates a container port's name, or a reference to one.
pub(crate) fn port_name(text: &str) -> Problems {
    let mut problems = Vec::new();
    if text.len() > 15 {
        problems.push("must be no more than 15 characters");
    }
    if !text.bytes().all(|b| is_lower(b) || b == b'-') {
        problems.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)");
    }
    if !text.bytes().any(|b| b.is_ascii_lowercase()) {
        problems.push("must contain at least one letter (a-z)");
    }
    if text.contains("--") {
        problems.push("must not contain consecutive hyphens");
    }
    if text.starts_with('-') || text.ends_with('-') {
        problems.push("must not begin or end with a hyphen");
    }
    problems
}

/// The messages of the checks that failed. Each check is a pair: whether it failed, and its message.
fn failed<const N: usize>(checks: [(bool, &'static str); N]) -> Problems {
    checks.into_iter().filter(|(has_failed, _)| *has_failed).map(|(_, message)| message).collect()
}

fn is_subdomain(text: &str) -> bool {
    text.split('.').all(is_dns_label)
}

fn is_lower(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.')
}

fn is_dns_label(text: &str) -> bool {
    let bytes = text.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| is_lower(*first) && is_lower(*last))
        && bytes.iter().all(|b| is_lower(*b) || *b == b'-')
}

fn is_word(text: &str) -> bool {
    let bytes = text.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric())
        && bytes.iter().copied().all(is_word_byte)
}
