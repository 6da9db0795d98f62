//! What answers requests (step 2 of the walk): one function for all connections, behind gates that each request
//! passes. Layers of axum would clone all that is below them for each request.

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;

type Answer = Pin<Box<dyn Future<Output = Response> + Send>>;

/// Answers requests. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handler(Arc<dyn Fn(Request) -> Answer + Send + Sync>);

/// What a request has to pass before it is answered.
pub(crate) trait Gate: Send + Sync + 'static {
    /// What is held until there is an answer.
    type Held: Send;

    /// Lets a request pass, maybe changed, or answers it.
    fn pass(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<(Request, Self::Held), Response>> + Send;

    /// Sees the head of the answer to a request that has passed.
    fn answered(_held: Self::Held, _response: &mut Response) {}
}

impl Handler {
    /// Makes one of a function.
    pub(crate) fn new<F>(answer: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(answer(request))))
    }

    /// Answers a request.
    pub(crate) fn answer(&self, request: Request) -> Answer {
        (self.0)(request)
    }

    /// Puts a gate in front.
    pub(crate) fn behind<G: Gate>(self, gate: G) -> Self {
        let gate = Arc::new(gate);
        Self::new(move |request| {
            let (gate, handler) = (Arc::clone(&gate), self.clone());
            async move {
                match gate.pass(request).await {
                    Ok((request, held)) => {
                        let mut response = handler.answer(request).await;
                        G::answered(held, &mut response);
                        response
                    }
                    Err(response) => response,
                }
            }
        })
    }

    /// Leaves some requests to another one.
    pub(crate) fn or(self, is_others: fn(&Request) -> bool, other: Self) -> Self {
        Self(Arc::new(move |request| {
            let handler = if is_others(&request) { &other } else { &self };
            handler.answer(request)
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
