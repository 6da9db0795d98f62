//! Derives the labels of `apiserver_request_total` from a request. Only an authorized request gets the labels of its
//! resource, so other callers cannot add series.

use http::Method;
use skiff_api::Subresource;

use crate::api::path::Route;
use crate::api::request::{Call, Verb};
use crate::telemetry::RequestClass;

/// The class of a request of which only the method is known.
pub(in crate::api) fn of_method(method: &Method) -> RequestClass {
    let known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"];
    let verb = known.into_iter().find(|verb| *verb == method.as_str());
    RequestClass { verb: verb.unwrap_or("other"), ..RequestClass::default() }
}

/// Adds the labels of a route that serves no stored objects. As in Kubernetes, a non-resource URL is a subresource.
pub(in crate::api) fn label_route(class: &mut RequestClass, route: &Route) {
    (class.resource, class.subresource) = match route {
        Route::Health => ("", "/healthz"),
        Route::Version => ("", "/version"),
        Route::Metrics => ("", "/metrics"),
        Route::ObjectMetrics => ("", "/metrics/state"),
        Route::NodeProxy(..) => ("nodes", "proxy"),
        Route::OpenApiV2 | Route::OpenApiV3 | Route::OpenApiV3Of(_) => ("", "/openapi"),
        Route::Issuer | Route::IssuerKeys => ("", "/openid"),
        Route::Root
        | Route::CoreVersions
        | Route::Groups
        | Route::Legacy(_)
        | Route::Group(_)
        | Route::Resources(_)
        | Route::Review(..)
        | Route::Usage(_)
        | Route::Objects(_) => ("", "/apis"),
    };
}

/// Adds the labels of an authorized request for stored objects.
pub(in crate::api) fn label_call(class: &mut RequestClass, call: &Call) {
    let target = &call.target;
    let connects = |part| Subresource::CONNECTING.contains(&part);
    class.verb = match call.verb {
        _ if target.subresource.is_some_and(connects) => "CONNECT",
        Verb::Get => "GET",
        Verb::List => "LIST",
        Verb::Watch => "WATCH",
        Verb::Create => "POST",
        Verb::Update => "PUT",
        Verb::Patch => "PATCH",
        Verb::Delete | Verb::DeleteCollection => "DELETE",
    };
    class.scope = match (&target.name, &target.namespace) {
        _ if call.verb == Verb::Create => "resource",
        (Some(_), _) => "resource",
        (None, Some(_)) => "namespace",
        (None, None) => "cluster",
    };
    class.group = target.of.group();
    class.version = target.of.version().to_owned();
    class.resource = target.kind().info().plural;
    class.subresource = target.subresource_name();
}
