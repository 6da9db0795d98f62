//! Decides whether an annotation that cannot be honoured restricts access, so that ignoring it would leave a site more
//! open than its author intended. In doubt, it does.

/// What is not served because of such an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closes {
    Ingress,
    /// In ingress-nginx the annotation applies to every Ingress of the same hosts.
    Hosts,
}

/// The domains of other ingress controllers' annotations, including their subdomains.
const OTHER_CONTROLLERS: &str = "ingress.kubernetes.io nginx.org nginx.com haproxy.org haproxy.com \
    haproxy-ingress.github.io konghq.com projectcontour.io ingress.cilium.io k8s.apisix.apache.org";

/// Words that mark an access control in the name of an annotation, a Traefik middleware or a Kong plugin.
const ACCESS_WORDS: &str = "auth allowlist allow-list whitelist denylist deny-list blacklist blocklist source-range \
    inbound-cidrs ip-restriction jwt oidc";

/// The starts of nginx directives that neither refuse a request nor change where it goes.
const HARMLESS_DIRECTIVES: &str = "add_header more_set_headers more_clear_headers proxy_hide_header proxy_pass_header \
    expires etag gzip brotli charset sub_filter access_log error_log log_not_found server_tokens client_ \
    large_client_header_buffers keepalive_ send_timeout chunked_transfer_encoding underscores_in_headers proxy_buffer \
    proxy_busy_buffers_size proxy_request_buffering proxy_max_temp_file_size proxy_cache proxy_no_cache proxy_cookie_ \
    proxy_ignore_headers proxy_redirect proxy_http_version proxy_connect_timeout proxy_read_timeout proxy_send_timeout \
    grpc_connect_timeout grpc_read_timeout grpc_send_timeout grpc_socket_keepalive";

/// The starts of request headers that a snippet may set without protecting anything. Any other one could be a header
/// that the pod trusts because the proxy overwrites it.
const HARMLESS_HEADERS: &str =
    "upgrade connection host x-forwarded- x-real-ip x-scheme accept-encoding l5d-dst-override";

pub(super) fn is_of_other_controller(domain: &str) -> bool {
    let is_under = |known| {
        domain.strip_suffix(known).is_some_and(|sub: &str| sub.is_empty() || sub.ends_with('.'))
    };
    OTHER_CONTROLLERS.split_whitespace().any(is_under)
}

/// What an annotation of Skiff or ingress-nginx closes. `name` excludes the prefix.
pub(super) fn of_own(name: &str, value: &str) -> Option<Closes> {
    match name {
        // Even an empty list, as in ingress-nginx: it is probably a missing value in a template.
        "allowlist-source-range" | "whitelist-source-range" => Some(Closes::Ingress),
        _ if is_off(value) => None,
        "server-snippet" => (!is_harmless(value)).then_some(Closes::Hosts),
        "auth-tls-secret" | "auth-tls-match-cn" => Some(Closes::Hosts),
        "enable-modsecurity" | "enable-owasp-core-rules" => Some(Closes::Ingress),
        // These would send in plain text what was to be encrypted.
        "ssl-redirect" | "force-ssl-redirect" | "redirect-https" | "ssl-passthrough"
        | "backend-protocol" => Some(Closes::Ingress),
        // These would expose paths of the backend that no request was to reach.
        "rewrite-target" | "permanent-redirect" | "temporal-redirect" => Some(Closes::Ingress),
        "stream-snippet" | "limit-allowlist" | "limit-whitelist" => None,
        _ => of_other(name, value),
    }
}

/// What an annotation closes, judging only by its words.
pub(super) fn of_other(name: &str, value: &str) -> Option<Closes> {
    let names_access = |text: &str| ACCESS_WORDS.split_whitespace().any(|word| text.contains(word));
    let restricts = names_access(name)
        || (matches!(name, "router.middlewares" | "plugins") && names_access(value))
        || (name.contains("snippet") && !is_harmless(value));
    (restricts && !is_off(value)).then_some(Closes::Ingress)
}

pub(super) fn is_off(value: &str) -> bool {
    ["", "false", "f", "0", "off", "no", "none"].iter().any(|word| word.eq_ignore_ascii_case(value))
}

fn is_harmless(snippet: &str) -> bool {
    let starts =
        |word: &str, known: &str| known.split_whitespace().any(|start| word.starts_with(start));
    statements(snippet).is_some_and(|all| {
        all.to_ascii_lowercase().split(';').all(|statement| {
            let mut words = statement.split_whitespace();
            match words.next() {
                None | Some("if" | "set") => true,
                Some("proxy_set_header" | "grpc_set_header") => {
                    starts(words.next().unwrap_or_default(), HARMLESS_HEADERS)
                }
                Some(directive) => starts(directive, HARMLESS_DIRECTIVES),
            }
        })
    })
}

/// A snippet without comments and quotes, in which `;` ends every statement and occurs nowhere else. `None` if a quote
/// is not closed.
fn statements(snippet: &str) -> Option<String> {
    let (mut text, mut chars, mut quote) = (String::from(";"), snippet.chars(), None);
    while let Some(c) = chars.next() {
        let starts_word = text.ends_with([' ', '\t', '\n', ';']);
        match (c, quote) {
            ('\\', _) => text.extend(chars.next().map(|_| '_')),
            (_, Some(open)) if c == open => quote = None,
            (';', Some(_)) => text.push('_'),
            ('"' | '\'', None) if starts_word => quote = Some(c),
            ('#', None) if starts_word => text.extend(chars.find(|c| *c == '\n')),
            ('{' | '}', None) => text.push(';'),
            _ => text.push(c),
        }
    }
    quote.is_none().then_some(text)
}
