//! The `rewrite-target` annotation, which follows nginx's `rewrite` directive. Pure.

use super::normalize::percent_encode;
use super::{RequestContext, Template};

/// How a URL begins, as opposed to a path.
pub(super) const URL_STARTS: [&str; 3] = ["http://", "https://", "$scheme"];

/// A parsed rewrite target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    /// The annotation's value.
    pub(super) text: Box<str>,
    target: Template,
}

/// The result of a rewrite.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rewritten {
    /// The percent-encoded path and query to forward.
    Path(String),
    /// The URL to redirect the client to.
    Redirect(String),
}

impl Rewrite {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // ingress-nginx pastes the value into its configuration, where a space ends it.
        if text.contains(char::is_whitespace) {
            return Err("must not contain spaces; write %20".to_owned());
        }
        Ok(Self {
            text: text.into(),
            target: Template::parse(text.strip_suffix('?').unwrap_or(text))?,
        })
    }

    /// Rewrites a request. Its query is appended to the target's, unless the target ends with `?`.
    #[must_use]
    pub fn of(&self, request: &RequestContext<'_>) -> Rewritten {
        let is_url = URL_STARTS.iter().any(|start| self.text.starts_with(start));
        let mut text = self.target.expand(request);
        if !is_url {
            let slash = if text.starts_with('/') { "" } else { "/" };
            text = slash.to_owned()
                + &text.split('?').map(percent_encode).collect::<Vec<_>>().join("?");
        }
        let query = request.head.uri.query().unwrap_or_default();
        if !query.is_empty() && !self.text.ends_with('?') {
            text.push(if text.contains('?') { '&' } else { '?' });
            text += query;
        }
        if is_url { Rewritten::Redirect(text) } else { Rewritten::Path(text) }
    }
}
