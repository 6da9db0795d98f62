//! Finds out before a first order whether the host names lead to the gateways, because a CA allows few failed validations.
//! A leader behind NAT may not reach its own public address, so no answer is never taken for a wrong one.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use instant_acme::ChallengeType;
use serde::Deserialize as _;
use skiff_api::gateway::Challenge;
use skiff_api::k8s_openapi::api::networking::v1::IngressStatus;
use skiff_engine::controllers::NeededCertificate;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::settings::Settings;
use crate::nodes::network::gateways::Gateways;

/// The time for one lookup or one request. Other orders wait meanwhile.
const STEP_MAX: Duration = Duration::from_secs(3);
/// More than the head of a response and the answer to a challenge.
const RESPONSE_BYTES_MAX: u64 = 16 << 10;
/// The top-level domains that no DNS has.
const RESERVED: [&str; 2] = [".example", ".invalid"];

/// Where a name leads, from the worst to the best.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// It does not resolve.
    Nowhere(String),
    /// Another web server answers at this address.
    Elsewhere(String, IpAddr),
    /// The leader has no DNS that the CA would use.
    Unknown,
    /// To an address that gives no clear answer.
    Somewhere,
    Here,
}

impl Reach {
    /// Why an order would fail.
    pub(super) fn obstacle(&self) -> Option<String> {
        match self {
            Self::Nowhere(host) => Some(format!("{host} has no DNS record")),
            Self::Elsewhere(host, address) => {
                Some(format!("{host} leads to {address}, where another server answers"))
            }
            Self::Unknown | Self::Somewhere | Self::Here => None,
        }
    }
}

async fn resolve(host: &str) -> Vec<IpAddr> {
    if RESERVED.iter().any(|top| host.ends_with(top)) {
        return Vec::new();
    }
    let found = timeout(STEP_MAX, lookup_host((host, 0))).await;
    found.ok().and_then(Result::ok).into_iter().flatten().map(|socket| socket.ip()).collect()
}

/// Whether the leader's DNS knows the CA. Otherwise it is reached through a proxy, or has a DNS of its own.
async fn shares_dns(directory: &str) -> bool {
    let url = directory.parse::<http::Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.parse::<IpAddr>().is_err() && resolve(host).await.iter().any(|ip| !ip.is_loopback())
}

fn own_addresses(lacking: &NeededCertificate) -> BTreeSet<IpAddr> {
    let status = IngressStatus::deserialize(lacking.ingress.status()).unwrap_or_default();
    let listed = status.load_balancer.and_then(|status| status.ingress);
    listed.into_iter().flatten().filter_map(|ingress| ingress.ip?.parse().ok()).collect()
}

/// The worst result of a certificate's names.
pub(super) async fn check(
    lacking: &NeededCertificate,
    settings: &Settings,
    gateways: &Gateways,
) -> Reach {
    let own = own_addresses(lacking);
    let mut worst = Reach::Here;
    for host in &lacking.hosts {
        let addresses = resolve(host).await;
        let reach = match addresses.iter().find(|address| !own.contains(address)) {
            None if !addresses.is_empty() => Reach::Here,
            None if shares_dns(&settings.directory).await => Reach::Nowhere(host.clone()),
            None => Reach::Unknown,
            Some(other) if settings.challenge == ChallengeType::Http01 => {
                probe(host, *other, gateways).await
            }
            Some(_) => Reach::Somewhere,
        };
        worst = worst.min(reach);
    }
    worst
}

/// Has the gateways serve a challenge of its own, and asks an address for it.
async fn probe(host: &str, address: IpAddr, gateways: &Gateways) -> Reach {
    let token = format!("skiff-{}", crate::util::stamper().uid());
    let answer = crate::util::stamper().uid().to_string();
    let challenge =
        Challenge { host: host.to_owned(), token: token.clone(), answer: answer.clone() };
    let _posted = gateways.post(vec![challenge]).await;
    let response = timeout(STEP_MAX, fetch(host, (address, 80).into(), &token)).await;
    let response = response.ok().and_then(Result::ok).unwrap_or_default();
    judge(&response, &answer, Reach::Elsewhere(host.to_owned(), address))
}

async fn fetch(host: &str, address: SocketAddr, token: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!(
        "GET /.well-known/acme-challenge/{token} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// A CA follows a redirect, and a CDN may refuse this client only.
fn judge(response: &str, answer: &str, elsewhere: Reach) -> Reach {
    match response.split(' ').nth(1) {
        _ if response.contains(answer) => Reach::Here,
        Some("200" | "404") => elsewhere,
        Some(_) | None => Reach::Somewhere,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_server_s_clear_answer_prevents_an_order() {
        let elsewhere = Reach::Elsewhere("a.org".into(), [192, 0, 2, 1].into());
        let rows = [
            ("HTTP/1.1 200 OK\r\n\r\nsecret", Reach::Here),
            ("HTTP/1.1 200 OK\r\n\r\nparked", elsewhere.clone()),
            ("HTTP/1.1 404 Not Found\r\n\r\n", elsewhere.clone()),
            ("HTTP/1.1 301 Moved\r\n\r\n", Reach::Somewhere),
            ("", Reach::Somewhere),
        ];
        for (response, expected) in rows {
            assert_eq!(judge(response, "secret", elsewhere.clone()), expected);
        }
    }
}
