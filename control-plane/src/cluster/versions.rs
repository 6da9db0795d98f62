//! Keeps this server apart from servers and agents that are too old for it.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures_util::future::try_join_all;
use http::header::USER_AGENT;
use skiff_api::{Reason, Status};
use skiff_upgrade::compatibility::{self, ServerVersion, TooOld};
use tokio::time::timeout;

use super::members::Members;
use super::request::ServerRequest;
use crate::http::handler::Gate;
use crate::http::response;

/// How long a server that is down may delay this one's start.
const ANSWER_MAX: Duration = Duration::from_millis(300);

/// Asks the other members for their versions. One that does not answer passes, so that a cluster whose servers were all
/// stopped can start with this version.
pub(crate) async fn check_servers(
    tls: &Arc<rustls::ClientConfig>,
    members: &Members,
    own_id: u64,
) -> Result<(), TooOld> {
    let others = members.values().filter(|member| member.id != own_id);
    let checks = others.map(|member| async {
        let request = ServerRequest {
            address: &member.address,
            tls: Arc::clone(tls),
            path: ServerVersion::PATH,
            token: None,
        };
        match timeout(ANSWER_MAX, request.get::<ServerVersion>()).await {
            Ok(Ok(version)) => {
                compatibility::check(&format!("server {}", member.name), version.number())
            }
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    });
    try_join_all(checks).await.map(drop)
}

/// Refuses the requests of an agent that is too old. Its heartbeats still count, so that its pods keep running.
#[derive(Clone)]
pub(crate) struct AgentVersion;

impl Gate for AgentVersion {
    type Kept = ();

    async fn pass(&self, request: Request) -> Result<(Request, ()), Response> {
        let program = request.headers().get(USER_AGENT).and_then(|value| value.to_str().ok());
        if let Some(version) = program.and_then(|program| program.strip_prefix("skiff-agent/"))
            && let Err(too_old) = compatibility::check("this agent", version)
        {
            return Err(response::status(&Status::failure(
                Reason::BadRequest,
                too_old.to_string(),
            )));
        }
        Ok((request, ()))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[tokio::test]
    async fn only_an_agent_before_the_previous_release_is_refused() {
        let cases = [
            ("skiff-agent/0.2.0", Some(400)),
            ("skiff-agent/0.3.0", None),
            ("skiff/0.2.0", None),
            ("kubectl/v1.33.0", None),
        ];
        for (program, expected) in cases {
            let request = http::Request::get("/api/v1/pods").header(USER_AGENT, program);
            let refusal = AgentVersion.pass(request.body(Body::empty()).unwrap()).await.err();
            assert_eq!(refusal.map(|response| response.status().as_u16()), expected, "{program}");
        }
    }
}
