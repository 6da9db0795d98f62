//! Tests of ingress-nginx's special cases, from the table in `nginx.yaml`.

use http::{HeaderName, Response};
use serde_json::{Value, json};
use skiff_api::json::{entries, items, text};

use crate::rig::{Rig, Upstream, ask, full, get_request, ingress_at};

/// An upstream that responds with its name and the request's URI, and returns each request header as `sent-NAME`.
async fn echo(name: &'static str) -> Upstream {
    Upstream::start(move |request| async move {
        let mut response = Response::builder();
        for (header, value) in request.headers() {
            response = response.header(format!("sent-{header}"), value);
        }
        response.body(full(format!("{name} {}", request.uri()))).unwrap()
    })
    .await
}

fn ingress((index, row): (usize, &Value)) -> Value {
    let or = |key: &str, default| row[key].as_str().unwrap_or(default);
    let name = format!("i{index}");
    let mut ingress = ingress_at(&name, Some("h"), or("path", "/"), or("service", "a"), json!({}));
    for (key, value) in entries(row, "") {
        let slot = match key {
            "path" | "service" => continue,
            "namespace" => &mut ingress["metadata"][key],
            "tls" | "ingressClassName" => &mut ingress["spec"][key],
            "pathType" => &mut ingress["spec"]["rules"][0]["http"]["paths"][0][key],
            _ => {
                &mut ingress["metadata"]["annotations"]
                    [format!("nginx.ingress.kubernetes.io/{key}")]
            }
        };
        *slot = value.clone();
    }
    ingress
}

#[tokio::test]
async fn annotations_mean_what_they_mean_in_ingress_nginx() {
    let (a, b) = (echo("a").await, echo("b").await);
    let cases = skiff_api::manifest::parse_value("", include_str!("nginx.yaml")).unwrap();
    for (name, case) in cases.as_object().unwrap() {
        let mut rig = Rig::start().await;
        rig.passwords = vec![("people", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=".to_owned())];
        rig.classes =
            vec![json!({"spec": {"controller": "skiff.io/gateway"}, "metadata": {"name": "nginx",
            "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}})];
        rig.objects(
            &items(case, "/ingresses").iter().enumerate().map(ingress).collect::<Vec<_>>(),
            &[],
        );
        rig.services(&[("a", None, &[a.address]), ("b", None, &[b.address])]).await;
        for row in case["requests"].as_array().unwrap() {
            let mut request = get_request("h", text(row, "/0"));
            for (header, value) in entries(row, "/2") {
                let header: HeaderName = header.parse().unwrap();
                request.headers_mut().insert(header, value.as_str().unwrap().parse().unwrap());
            }
            let answer = ask(rig.http, request).await;
            let header =
                |name| answer.headers.get(name).map_or("", |value| value.to_str().unwrap());
            let found = match answer.code {
                200 => answer.text.clone(),
                code => format!("{code} {}", header("location")),
            };
            assert_eq!(found.trim(), row[1], "{name}: {row}");
            for (key, value) in entries(row, "/3") {
                assert_eq!(header(key), *value, "{name}: {row}");
            }
        }
        rig.end().await;
    }
}
