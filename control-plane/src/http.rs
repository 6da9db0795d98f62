//! HTTP building blocks for all routes: queries, bodies, responses, middleware and outgoing requests.

pub(crate) mod body;
pub(crate) mod client;
pub(crate) mod failure;
pub(crate) mod handler;
pub(crate) mod negotiate;
pub(crate) mod progress;
pub(crate) mod query;
pub(crate) mod response;
pub(crate) mod turns;
