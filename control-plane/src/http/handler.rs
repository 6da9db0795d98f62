//! The request handler shared by all connections, and the middleware ([`Gate`]) in front of it. Axum layers are avoided
//! because they clone the inner service for each request.

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;

type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

/// A type-erased request handler. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handler(Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>);

/// Middleware that runs before a handler.
pub(crate) trait Gate: Send + Sync + 'static {
    /// State kept from `pass` until the response is ready.
    type Kept: Send;

    /// Passes the request on, possibly modified, or short-circuits with a response.
    fn pass(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<(Request, Self::Kept), Response>> + Send;

    /// Inspects or modifies the response to a request that was passed on.
    fn on_response(_kept: Self::Kept, _response: &mut Response) {}
}

impl Handler {
    /// Wraps an async function.
    pub(crate) fn new<F>(answer: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(answer(request))))
    }

    /// Handles a request.
    pub(crate) fn handle(&self, request: Request) -> ResponseFuture {
        (self.0)(request)
    }

    /// Adds a middleware in front of this handler.
    pub(crate) fn behind<G: Gate>(self, gate: G) -> Self {
        let gate = Arc::new(gate);
        Self::new(move |request| {
            let (gate, handler) = (Arc::clone(&gate), self.clone());
            async move {
                match gate.pass(request).await {
                    Ok((request, held)) => {
                        let mut response = handler.handle(request).await;
                        G::on_response(held, &mut response);
                        response
                    }
                    Err(response) => response,
                }
            }
        })
    }

    /// Returns a handler that passes a request to `other` if the predicate `is_others` returns true for it, and to this
    /// handler otherwise.
    pub(crate) fn or(
        self,
        is_others: impl Fn(&Request) -> bool + Send + Sync + 'static,
        other: Self,
    ) -> Self {
        Self(Arc::new(move |request| {
            let handler = if is_others(&request) { &other } else { &self };
            handler.handle(request)
        }))
    }
}

impl From<Router> for Handler {
    fn from(router: Router) -> Self {
        Self::new(move |request| {
            let service = TowerToHyperService::new(router.clone());
            async move {
                let answered = service.call(request).await;
                answered.unwrap_or_else(|never| match never {})
            }
        })
    }
}
