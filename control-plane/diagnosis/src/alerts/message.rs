//! Writes notifications in the formats of alert targets. Names, evidence and log lines appear only in the body, and
//! never as markup.

use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::alert::{Format, Target};
use skiff_api::finding::Severity;
use skiff_engine::digest;

use super::{Alert, Notification, Transition};
use crate::text::{human, one_line};

/// Maximum size of a message's text. ntfy turns a message of more than 4,096 bytes into an attachment.
const TEXT_BYTES_MAX: usize = 3500;
/// The same for Slack's format, after escaping. Discord refuses more than 2,000 characters, with the title and last line.
const SLACK_BYTES_MAX: usize = 1800;
/// Maximum length of a log line, in characters.
const LOG_LINE_MAX: usize = 200;

/// An HTTP request, without its URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// `POST` or `GET`.
    pub method: &'static str,
    /// The headers. Their values are ASCII, and contain no text from users or nodes.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: String,
}

/// What all formats are written from.
struct Content {
    status: &'static str,
    title: String,
    /// Already escaped for the format.
    text: String,
    severity: Option<Severity>,
    cause: Value,
    alerts: Vec<Value>,
}

/// The request that delivers a notification.
#[must_use]
pub fn of(target: &Target, notification: &Notification) -> Message {
    let alerts = &notification.alerts;
    let findings = alerts.iter().filter_map(|alert| alert.finding.as_ref());
    let severity = findings.map(|finding| finding.severity).min();
    let status = match notification.transition {
        Transition::Firing => "firing",
        Transition::Resolved => "resolved",
    };
    let label = severity.map_or(status, Severity::word).to_ascii_uppercase();
    let count = match alerts.len() {
        1 => String::new(),
        count => format!(" ({count})"),
    };
    let content = Content {
        status,
        title: format!("{label}: {}{count}", notification.cause.title()),
        text: match target.format {
            Format::Slack => text(alerts, SLACK_BYTES_MAX, slack_text),
            Format::Json | Format::Ntfy | Format::Heartbeat => {
                text(alerts, TEXT_BYTES_MAX, str::to_owned)
            }
        },
        severity,
        cause: json!(notification.cause),
        alerts: alerts.iter().map(|alert| wire(notification, alert)).collect(),
    };
    write(target, &content)
}

/// The request that `skiff alert test` sends. For a heartbeat target, it is the heartbeat.
#[must_use]
pub fn test(target: &Target) -> Message {
    let content = Content {
        status: "test",
        title: "TEST: Skiff alerts".to_owned(),
        text: format!("The alert target {} works.", target.name),
        severity: None,
        cause: Value::Null,
        alerts: Vec::new(),
    };
    write(target, &content)
}

fn write(target: &Target, content: &Content) -> Message {
    let post = |media: &str, body: String| Message {
        method: "POST",
        headers: vec![("content-type", media.to_owned())],
        body,
    };
    let (title, text) = (&content.title, &content.text);
    match target.format {
        Format::Json => {
            let body = json!({"version": 1, "target": target.name, "status": content.status,
                "cause": content.cause, "severity": content.severity, "title": title, "text": text,
                "alerts": content.alerts});
            post("application/json", body.to_string())
        }
        Format::Slack => {
            let body = json!({"text": format!("{title}\n{text}"), "mrkdwn": false,
                "unfurl_links": false, "unfurl_media": false});
            post("application/json", body.to_string())
        }
        Format::Ntfy => {
            let (priority, tag) = match content.severity {
                Some(Severity::Critical) => ("high", "rotating_light"),
                Some(Severity::Warning | Severity::Info) => ("default", "warning"),
                None => ("low", "white_check_mark"),
            };
            let mut message = post("text/plain; charset=utf-8", text.clone());
            let headers = [("x-title", title.as_str()), ("x-priority", priority), ("x-tags", tag)];
            message.headers.extend(headers.map(|(name, value)| (name, value.to_owned())));
            message
        }
        Format::Heartbeat => Message { method: "GET", headers: Vec::new(), body: String::new() },
    }
}

fn log_lines(alert: &Alert) -> impl Iterator<Item = String> {
    alert.logs.iter().map(|line| one_line(line, LOG_LINE_MAX))
}

fn wire(notification: &Notification, alert: &Alert) -> Value {
    let identity = format!("{:?} {} {}", notification.cause, alert.subject, alert.started.0);
    let mut wire = json!({
        "id": format!("{:016x}", digest([identity.as_bytes()])),
        "subject": alert.subject,
        "startedAt": alert.started.rfc3339(),
        "endedAt": alert.ended.map(Millis::rfc3339),
        "finding": alert.finding,
        "logs": (!alert.logs.is_empty()).then(|| log_lines(alert).collect::<Vec<_>>()),
    });
    if let Some(fields) = wire.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    wire
}

fn describe(alert: &Alert) -> String {
    let subject = &alert.subject;
    if let Some(found) = &alert.finding {
        return format!("{subject}: {}\n{}\n", found.evidence, found.remedy);
    }
    let lasted = human(alert.ended.unwrap_or(alert.started).since(alert.started));
    if alert.was_sent {
        format!("{subject}: resolved after {lasted}.\n")
    } else {
        format!(
            "{subject}: began at {}, and resolved after {lasted}. Its alert could not be delivered.\n",
            alert.started.rfc3339()
        )
    }
}

/// One paragraph for each alert that fits, and the number of the others. The first one is shortened to fit.
fn text(alerts: &[Alert], bytes_max: usize, escape: fn(&str) -> String) -> String {
    let mut text = String::new();
    for (index, alert) in alerts.iter().enumerate() {
        let mut paragraph = escape(&describe(alert));
        if index > 0 && text.len() + paragraph.len() > bytes_max {
            return format!("{text}And {} more; see: skiff status", alerts.len() - index);
        }
        if let Some(end) = (bytes_max..paragraph.len()).find(|end| paragraph.is_char_boundary(*end))
        {
            paragraph.replace_range(end.., "…\n");
        }
        for line in log_lines(alert).map(|line| escape(&line)) {
            if text.len() + paragraph.len() + line.len() < bytes_max {
                paragraph += &format!("| {line}\n");
            }
        }
        text += &paragraph;
        text.push('\n');
    }
    text.trim_end().to_owned()
}

/// Escapes the characters that start links and mentions in Slack. Compatible services also act on a bare `@name`, so a
/// zero-width space follows an `@` that starts a word.
fn slack_text(text: &str) -> String {
    let (mut escaped, mut previous) = (String::new(), ' ');
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '@' if !previous.is_alphanumeric() => escaped.push_str("@\u{200b}"),
            _ => escaped.push(character),
        }
        previous = character;
    }
    escaped
}
