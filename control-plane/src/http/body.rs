//! Request bodies: reads them up to a size limit, parses JSON, YAML or protobuf, and validates the result against the
//! kind's schema. Unknown fields cause an error or a warning, or are dropped, depending on `fieldValidation`.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Body as _;
use serde_json::Value;
use skiff_api::manifest::RequestBody;
use skiff_api::schema::{Type, WrongType};
use skiff_api::{Reason, Resource, protobuf};
use skiff_engine::policy::defects::cannot_be_handled;
use skiff_objects::AnyObject as _;

use super::negotiate::{self, BodyType};
use super::query::Query;
use super::response::{Refused, bad_request, refuse};

/// Maximum body size in bytes, as in Kubernetes. Larger objects would strain the store.
pub(crate) const BODY_MAX: usize = 3 << 20;
/// How long a client may take to send its body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of bytes read and discarded from an oversized body.
const DISCARDED_MAX: usize = 4 * BODY_MAX;
/// Maximum time spent discarding an oversized body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads a whole body.
///
/// # Errors
/// 413 if it is too large, 400 if it is truncated, 504 on timeout.
pub(crate) async fn read(body: Body) -> Result<Bytes, Refused> {
    read_within(body, BODY_MAX, BODY_TIMEOUT).await
}

/// Reads a whole body of at most `bytes_max` bytes within `wait`.
///
/// # Errors
/// 413 if it is too large, 400 if it is truncated, 504 on timeout.
pub(crate) async fn read_within(
    mut body: Body,
    bytes_max: usize,
    wait: Duration,
) -> Result<Bytes, Refused> {
    let too_large = || {
        let message = format!("Request entity too large: limit is {bytes_max}");
        refuse(Reason::RequestEntityTooLarge, message)
    };
    if body.size_hint().lower() > bytes_max as u64 {
        discard(&mut body).await;
        return Err(too_large());
    }
    let collected = tokio::time::timeout(wait, Limited::new(&mut body, bytes_max).collect());
    match collected.await {
        Ok(Ok(whole)) => Ok(whole.to_bytes()),
        Ok(Err(err)) if err.is::<LengthLimitError>() => {
            discard(&mut body).await;
            Err(too_large())
        }
        Ok(Err(err)) => Err(bad_request(format!("cannot read the request body: {err}"))),
        Err(_) => Err(refuse(Reason::Timeout, "timed out reading the request body")),
    }
}

/// Reads and discards the body, up to a size and time limit. Otherwise the connection would close while the client is
/// still sending, and the client would never read the error response.
async fn discard(body: &mut Body) {
    let mut left = DISCARDED_MAX;
    let reading = async {
        while left > 0
            && let Some(Ok(frame)) = body.frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        }
    };
    // The response is the same whether or not the client finished sending.
    drop(tokio::time::timeout(DISCARD_TIMEOUT, reading).await);
}

/// Reads and parses the object in a body; null if the body is empty.
///
/// # Errors
/// As for [`read`] and [`parse`], and 415 if the content type is a patch type or unknown.
pub(crate) async fn object(headers: &HeaderMap, body: Body) -> Result<RequestBody, Refused> {
    let bytes = read(body).await?;
    if bytes.is_empty() {
        return Ok(RequestBody::default());
    }
    match negotiate::body_type(headers)? {
        of @ (BodyType::Json | BodyType::Yaml | BodyType::Protobuf) => parse(&bytes, of),
        BodyType::JsonPatch | BodyType::MergePatch | BodyType::StrategicPatch | BodyType::Apply => {
            Err(negotiate::unsupported("patch content types require the PATCH method"))
        }
    }
}

/// Parses a body. A JSON patch must be a list and anything else a map; an empty body is null.
///
/// # Errors
/// 400 if the body is not valid in its declared format or has the wrong shape.
pub(crate) fn parse(bytes: &[u8], of: BodyType) -> Result<RequestBody, Refused> {
    if bytes.is_empty() {
        return Ok(RequestBody::default());
    }
    // Old clients send protobuf without a Content-Type.
    let is_protobuf = of == BodyType::Json && bytes.starts_with(protobuf::MAGIC);
    let of = if is_protobuf { BodyType::Protobuf } else { of };
    let body = match of {
        BodyType::Protobuf => protobuf::decode(bytes).map(RequestBody::from).map_err(|err| {
            bad_request(format!("the body of the request is not valid protobuf: {err}"))
        })?,
        BodyType::Yaml | BodyType::Apply => RequestBody::from_yaml(bytes)
            .map_err(|why| bad_request(format!("error converting YAML to JSON: yaml: {why}")))?,
        BodyType::Json | BodyType::JsonPatch | BodyType::MergePatch | BodyType::StrategicPatch => {
            RequestBody::from_json(bytes).map_err(|err| {
                bad_request(format!("the body of the request is not valid JSON: {err}"))
            })?
        }
    };
    match (&body.value, of) {
        (Value::Array(_), BodyType::JsonPatch) => Ok(body),
        (_, BodyType::JsonPatch) => Err(bad_request("a JSON patch must be a list of operations")),
        (Value::Object(_), _) => Ok(body),
        _ => Err(bad_request("the body of the request must be a map")),
    }
}

/// How unknown and duplicate fields are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldValidation {
    Ignore,
    Warn,
    Strict,
}

/// Describes a body's duplicate keys in Kubernetes' words.
pub(crate) fn duplicates(body: &RequestBody) -> Vec<String> {
    let mut problems: Vec<String> =
        body.duplicates.iter().map(|path| format!("duplicate field \"{path}\"")).collect();
    if let (Some(first), Some((line, key))) = (problems.first_mut(), &body.first_duplicate) {
        *first = format!("{first} (line {line}: key {key:?} already set in map)");
    }
    problems
}

impl FieldValidation {
    /// The warnings about a body: its `unknown` fields, given by path, and its [`duplicates`].
    ///
    /// # Errors
    /// 400 with `Strict`, if there are any.
    pub(crate) fn report(
        self,
        of: &Resource,
        unknown: &[String],
        duplicates: &[String],
    ) -> Result<Vec<String>, Refused> {
        let unknown = unknown.iter().map(|path| format!("unknown field \"{path}\""));
        let messages: Vec<String> = unknown.chain(duplicates.iter().cloned()).collect();
        match self {
            Self::Strict if !messages.is_empty() => {
                let why = format!("strict decoding error: {}", messages.join(", "));
                Err(Refused::from(cannot_be_handled(of, &why)))
            }
            Self::Ignore => Ok(Vec::new()),
            Self::Warn | Self::Strict => Ok(messages),
        }
    }

    /// Parses the `fieldValidation` query parameter.
    ///
    /// # Errors
    /// 422 for an unsupported value.
    pub(crate) fn parse(query: &Query) -> Result<Self, Refused> {
        match query.get("fieldValidation") {
            Some("Ignore") => Ok(Self::Ignore),
            None | Some("Warn") => Ok(Self::Warn),
            Some("Strict") => Ok(Self::Strict),
            Some(other) => {
                let message = format!(
                    "fieldValidation: Unsupported value: {other:?}: supported values: \"Ignore\", \
                     \"Strict\", \"Warn\""
                );
                Err(refuse(Reason::Invalid, message))
            }
        }
    }
}

/// Normalizes a whole object to its kind's schema, drops unknown fields and returns their paths. Converts the object to
/// the [`Resource::internal`] version.
///
/// # Errors
/// 400 for a value of the wrong type.
pub(crate) fn check(of: &Resource, value: &mut Value) -> Result<Vec<String>, Refused> {
    check_by(Type::conform, of, value)
}

/// Like [`check`], for a partial object: a status update or an apply configuration.
///
/// # Errors
/// As for [`check`].
pub(crate) fn check_part(of: &Resource, value: &mut Value) -> Result<Vec<String>, Refused> {
    check_by(Type::conform_part, of, value)
}

fn check_by<'s>(
    conform: fn(Type<'s>, &mut Value) -> Result<Vec<String>, WrongType>,
    of: &'s Resource,
    value: &mut Value,
) -> Result<Vec<String>, Refused> {
    expect_type(of, value)?;
    let unknown = match of.custom() {
        Some(custom) => custom.structure.prune(value),
        None => conform(of.schema(), value),
    };
    let unknown =
        unknown.map_err(|wrong| Refused::from(cannot_be_handled(of, &wrong.to_string())))?;
    of.convert(value, &of.internal());
    Ok(unknown)
}

/// Checks that `apiVersion` and `kind` are either absent or match the request path.
fn expect_type(of: &Resource, value: &Value) -> Result<(), Refused> {
    let info = of.kind().info();
    let version = value.api_version();
    let name = value.kind();
    let expected = of.api_version();
    if !version.is_empty() && version != expected {
        return Err(bad_request(format!(
            "the API version in the data ({version}) does not match the expected API version \
             ({expected})"
        )));
    }
    if !name.is_empty() && name != info.name {
        return Err(bad_request(format!(
            "{name} in version {expected:?} cannot be handled as a {}: another kind was expected \
             at this path",
            info.name
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use skiff_api::Kind;

    #[test]
    fn bodies_are_parsed_or_refused_with_the_reason() {
        let cases = [
            ("{\"a\": 1}", BodyType::Json, Ok(json!({"a": 1}))),
            ("a: 1\n", BodyType::Yaml, Ok(json!({"a": 1}))),
            ("", BodyType::Json, Ok(Value::Null)),
            ("a: 1\n", BodyType::Apply, Ok(json!({"a": 1}))),
            ("[]", BodyType::JsonPatch, Ok(json!([]))),
            ("{}", BodyType::JsonPatch, Err("a JSON patch must be a list")),
            ("[]", BodyType::MergePatch, Err("must be a map")),
            ("{\"a\": ", BodyType::Json, Err("not valid JSON: EOF while parsing")),
            ("a: [1", BodyType::Yaml, Err("error converting YAML to JSON")),
        ];
        for (text, of, expected) in cases {
            match (parse(text.as_bytes(), of), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found.value, expected, "{text}"),
                (Err(status), Err(messages)) => {
                    assert_eq!(status.code, 400, "{text}");
                    assert!(status.message.contains(messages), "{text}: {}", status.message);
                }
                (found, expected) => panic!("{text}: {found:?}, expected {expected:?}"),
            }
        }
    }

    #[test]
    fn yaml_that_would_take_minutes_is_refused_at_once() {
        let text = format!("a: {}", "[".repeat(BODY_MAX - 3));
        let status = parse(text.as_bytes(), BodyType::Yaml).unwrap_err();
        assert_eq!(status.code, 400);
        assert!(status.message.contains("nested"), "{}", status.message);
    }

    #[tokio::test]
    async fn the_body_size_is_limited() {
        let fits = Body::from(vec![b' '; BODY_MAX]);
        assert_eq!(read(fits).await.unwrap().len(), BODY_MAX);
        let known = Body::from(vec![b' '; BODY_MAX + 1]);
        assert_eq!(read(known).await.unwrap_err().code, 413);
        let chunks = (0..4).map(|_| Ok::<_, std::io::Error>(Bytes::from(vec![b' '; 1 << 20])));
        let streamed = Body::from_stream(futures_util::stream::iter(chunks));
        assert_eq!(read(streamed).await.unwrap_err().code, 413);
    }

    fn pod() -> Value {
        json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "a", "labels": {"a.b/c": "d"}}, "sepc": {},
            "spec": {"containers": [{"name": "c", "imge": "x", "image": "y"}]}})
    }

    #[test]
    fn unknown_fields_are_treated_as_asked() {
        let mut dropped = pod();
        let unknown = check(&Kind::Pod.into(), &mut dropped).unwrap();
        let report = |how: FieldValidation| how.report(&Kind::Pod.into(), &unknown, &[]);
        let warnings = report(FieldValidation::Warn).unwrap();
        let expected = ["unknown field \"sepc\"", "unknown field \"spec.containers[0].imge\""];
        let mut sorted = warnings.clone();
        sorted.sort();
        assert_eq!(sorted, expected);
        let mut clean = pod();
        clean.as_object_mut().unwrap().remove("sepc");
        clean["spec"]["containers"][0].as_object_mut().unwrap().remove("imge");
        assert_eq!(dropped, clean);
        assert_eq!(report(FieldValidation::Ignore).unwrap(), [""; 0]);
        let strict = report(FieldValidation::Strict).unwrap_err();
        assert_eq!(strict.code, 400);
        assert!(strict.message.contains("strict decoding error: "), "{}", strict.message);
        assert!(strict.message.contains("unknown field \"spec.containers[0].imge\""));
    }

    #[test]
    fn a_wrong_type_is_named_with_its_path() {
        let mut deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "spec": {"replicas": "three", "selector": {}, "template": {}}});
        let status = check(&Kind::Deployment.into(), &mut deployment).unwrap_err();
        assert_eq!(
            (status.code, status.message.as_str()),
            (
                400,
                "Deployment in version \"v1\" cannot be handled as a Deployment: json: cannot \
                 unmarshal string into Go struct field .spec.replicas of type int32"
            )
        );
    }
}
