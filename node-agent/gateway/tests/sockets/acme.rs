//! Tests of the gateway's responses to ACME challenges.

use serde_json::json;
use skiff_api::gateway::Challenge;

use crate::protocols::{certificate, connect};
use crate::rig::{Rig, Upstream, get, ingress, until};

#[tokio::test]
async fn acme_challenges_are_answered_on_both_ports_without_affecting_other_clients() {
    let web = Upstream::saying("web").await;
    let mut rig = Rig::start().await;
    let redirect = json!({"gateway.skiff.io/redirect-https": "true"});
    rig.objects(&[ingress("a", "web", redirect)], &[]);
    rig.services(&[("web", None, &[web.address])]).await;
    let path = "/.well-known/acme-challenge/token";
    assert_eq!(get(rig.http, "shop.example", path).await.code, 308);
    rig.challenges.send_replace(vec![Challenge {
        host: "shop.example".to_owned(),
        token: "token".to_owned(),
        answer: "token.key".to_owned(),
    }]);
    let answer = until(rig.http, ("Shop.example:80", path), |answer| answer.code == 200).await;
    assert_eq!(answer.text.trim_end(), "token.key");
    assert_eq!(get(rig.http, "other.example", path).await.code, 308);
    assert_eq!(get(rig.http, "shop.example", "/").await.code, 308);

    let (any, ..) = certificate("shop.example");
    let shown = |host: &'static str, protocols: &'static [&'static [u8]]| {
        let connecting = connect(rig.https, host, &any, protocols);
        async move {
            let refused = connecting.await.map(drop).unwrap_err().to_string();
            // A normal TLS client rejects the ACME challenge certificate, so this error shows that it was served.
            refused.contains("invalid peer certificate")
        }
    };
    assert!(shown("shop.example", &[b"acme-tls/1"]).await);
    assert!(!shown("shop.example", &[b"h2", b"acme-tls/1"]).await);
    assert!(!shown("other.example", &[b"acme-tls/1"]).await);
    rig.end().await;
}
