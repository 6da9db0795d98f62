//! Content negotiation: the response form that the client accepts, and the content type of its request body.

use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use skiff_api::Reason;

use super::response::{Refused, bad_request, refuse};

/// How objects are represented in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Whole objects.
    Plain,
    /// Table rows, as `kubectl get` prints them.
    Table(MetaVersion, Include),
    /// Metadata only (`PartialObjectMetadata`).
    Metadata(MetaVersion),
}

/// A version of `meta.k8s.io`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaVersion {
    V1,
    V1Beta1,
}

impl MetaVersion {
    pub(crate) const fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "meta.k8s.io/v1",
            Self::V1Beta1 => "meta.k8s.io/v1beta1",
        }
    }
}

/// How much of its object each table row includes besides the cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Include {
    None,
    Metadata,
    Object,
}

impl Include {
    /// Parses the query parameter `includeObject`.
    ///
    /// # Errors
    /// 400 unless it is `None`, `Metadata` or `Object`.
    pub(crate) fn parse(word: Option<&str>) -> Result<Self, Refused> {
        match word {
            None | Some("Metadata") => Ok(Self::Metadata),
            Some("None") => Ok(Self::None),
            Some("Object") => Ok(Self::Object),
            Some(other) => {
                let message = format!("unrecognized includeObject value: {other:?}");
                Err(bad_request(message))
            }
        }
    }
}

/// The discovery format: plain documents, or a version of aggregated discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Discovery {
    Plain,
    V2,
    V2Beta1,
}

/// An entry of an `Accept` header that allows JSON.
struct Offer<'a> {
    convert: &'a str,
    group: &'a str,
    version: &'a str,
}

/// The entries of `Accept` that allow JSON, in the client's order.
fn offers(accept: &str) -> impl Iterator<Item = Offer<'_>> {
    accept.split(',').filter_map(|entry| {
        let mut parts = entry.split(';').map(str::trim);
        let media = parts.next().unwrap_or("");
        if !matches!(media, "application/json" | "application/*" | "*/*") {
            return None;
        }
        let mut offer = Offer { convert: "", group: "", version: "" };
        for parameter in parts {
            match parameter.split_once('=') {
                Some(("as", value)) => offer.convert = value,
                Some(("g", value)) => offer.group = value,
                Some(("v", value)) => offer.version = value,
                Some(_) | None => {}
            }
        }
        Some(offer)
    })
}

fn accept(headers: &HeaderMap) -> &str {
    let value = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    value.filter(|text| !text.is_empty()).unwrap_or("*/*")
}

/// The response form that the client requested.
///
/// # Errors
/// 406 if it accepts no supported media type.
pub(crate) fn form(headers: &HeaderMap, include: Option<&str>) -> Result<Form, Refused> {
    for offer in offers(accept(headers)) {
        let version = match offer.version {
            "v1" => Some(MetaVersion::V1),
            "v1beta1" => Some(MetaVersion::V1Beta1),
            _ => None,
        };
        let version = if offer.group == "meta.k8s.io" { version } else { None };
        match (offer.convert, version) {
            ("", _) => return Ok(Form::Plain),
            ("Table", Some(version)) => return Ok(Form::Table(version, Include::parse(include)?)),
            ("PartialObjectMetadata" | "PartialObjectMetadataList", Some(version)) => {
                return Ok(Form::Metadata(version));
            }
            _ => {}
        }
    }
    Err(not_acceptable())
}

/// Checks that the client accepts a whole object, for responses that have no other form.
///
/// # Errors
/// 406 if it asks only for a conversion, such as a table.
pub(crate) fn expect_plain(headers: &HeaderMap) -> Result<(), Refused> {
    let offers = || offers(accept(headers));
    if offers().next().is_some() && offers().all(|offer| !offer.convert.is_empty()) {
        let message = "only the following media types are accepted: application/json";
        return Err(refuse(Reason::NotAcceptable, message));
    }
    Ok(())
}

/// The discovery format that the client requested.
pub(crate) fn discovery(headers: &HeaderMap) -> Discovery {
    let wanted = offers(accept(headers)).find_map(|offer| {
        match (offer.convert, offer.group, offer.version) {
            ("", ..) => Some(Discovery::Plain),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => Some(Discovery::V2),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") => Some(Discovery::V2Beta1),
            _ => None,
        }
    });
    wanted.unwrap_or(Discovery::Plain)
}

fn not_acceptable() -> Refused {
    let message = "only the following media types are accepted: application/json, \
                   application/json;as=Table;g=meta.k8s.io;v=v1, \
                   application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    refuse(Reason::NotAcceptable, message)
}

/// The content type of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyType {
    Json,
    Yaml,
    Protobuf,
    JsonPatch,
    MergePatch,
    StrategicPatch,
    Apply,
}

/// Parses the Content-Type header. The default is JSON, which old kubectl versions rely on.
///
/// # Errors
/// 415 for an unsupported type.
pub(crate) fn body_type(headers: &HeaderMap) -> Result<BodyType, Refused> {
    let header = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
    let media = header.split(';').next().unwrap_or("").trim();
    match media {
        "" | "application/json" => Ok(BodyType::Json),
        "application/yaml" => Ok(BodyType::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(BodyType::Protobuf),
        "application/json-patch+json" => Ok(BodyType::JsonPatch),
        "application/merge-patch+json" => Ok(BodyType::MergePatch),
        "application/strategic-merge-patch+json" => Ok(BodyType::StrategicPatch),
        "application/apply-patch+yaml" => Ok(BodyType::Apply),
        _ => Err(unsupported(
            "the body of the request was in an unknown format - accepted media types include: \
             application/json, application/yaml, application/vnd.kubernetes.protobuf",
        )),
    }
}

pub(crate) fn unsupported(message: &str) -> Refused {
    refuse(Reason::UnsupportedMediaType, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn header(name: http::header::HeaderName, value: &'static str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if !value.is_empty() {
            headers.insert(name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn the_first_supported_media_type_is_chosen() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,\
                       application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let cases = [
            ("no header is plain", "", Ok(Form::Plain)),
            ("kubectl get", kubectl, Ok(Form::Table(MetaVersion::V1, Include::Metadata))),
            (
                "an old kubectl get",
                "application/json;as=Table;v=v1beta1;g=meta.k8s.io",
                Ok(Form::Table(MetaVersion::V1Beta1, Include::Metadata)),
            ),
            (
                "protobuf first, then JSON",
                "application/vnd.kubernetes.protobuf,application/json",
                Ok(Form::Plain),
            ),
            (
                "metadata only",
                "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
                Ok(Form::Metadata(MetaVersion::V1)),
            ),
            (
                "an unknown conversion falls through to the next",
                "application/json;as=Poem;g=meta.k8s.io;v=v1, */*",
                Ok(Form::Plain),
            ),
            ("only protobuf", "application/vnd.kubernetes.protobuf", Err(406)),
        ];
        for (name, accept, expected) in cases {
            let found = form(&header(ACCEPT, accept), None).map_err(|status| status.code);
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn unsupported_media_types_are_refused_with_a_message() {
        let cases = [
            ("application/apply-patch+cbor", "unknown format"),
            ("application/x-www-form-urlencoded", "unknown format"),
        ];
        for (media, expected) in cases {
            let status = body_type(&header(CONTENT_TYPE, media)).unwrap_err();
            assert_eq!(status.code, 415, "{media}");
            assert!(status.message.contains(expected), "{}", status.message);
        }
        let charset = header(CONTENT_TYPE, "application/json; charset=utf-8");
        assert_eq!(body_type(&charset).ok(), Some(BodyType::Json));
        assert_eq!(body_type(&HeaderMap::new()).ok(), Some(BodyType::Json));
    }
}
