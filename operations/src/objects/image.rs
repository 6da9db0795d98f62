//! Asks a node about an image.

use std::time::Duration;

use http::Method;
use skiff_api::protocol;
use skiff_client::{Client, ClientError, Request};
use skiff_node_contract::inspection::{Answer, Question};

/// The user must be allowed to create pods in `namespace`.
///
/// # Errors
/// If no node has answered.
pub async fn ask(
    client: &Client,
    namespace: &str,
    question: &Question,
    timeout: Duration,
) -> Result<Answer, ClientError> {
    let request = Request::new(Method::POST, protocol::IMAGE_INSPECT).query("namespace", namespace);
    let mut request = request.json("application/json", question)?;
    request.timeout = timeout;
    client.json(request).await
}
