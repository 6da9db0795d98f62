//! Tests of the read-only kinds ServiceCIDR and IPAddress.

use skiff_engine::policy::network::Settings;

use super::watches::Events;
use super::*;

const RANGES: &str = "/apis/networking.k8s.io/v1/servicecidrs";
const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";
const SERVICES: &str = "/api/v1/namespaces/shop/services";

fn service(name: &str, ip: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"clusterIP": ip, "ports": [{"port": 80}]}})
}

#[tokio::test]
async fn the_service_range_is_a_service_cidr() {
    let server = Server::new().await;
    let mut events = Events::begin(&server, &format!("{RANGES}?watch=true")).await;
    let settings = Settings { services: "10.9.0.0/20".parse().unwrap(), ..Settings::default() };
    let write = settings.config_map(&mut crate::util::stamper()).create();
    server.api.store.propose(vec![write]).await.unwrap();
    assert_eq!(events.told().await, "ADDED kubernetes");
    let range = server.get(&format!("{RANGES}/kubernetes")).await.is(200);
    assert_eq!(range["spec"]["cidrs"], json!(["10.9.0.0/20"]));
    let status = server.get(&format!("{RANGES}/kubernetes/status")).await;
    assert_eq!(status.is(200), range);
    let table = server.table(RANGES).await.is(200);
    assert_eq!(table["rows"][0]["cells"][1], "10.9.0.0/20");
}

#[tokio::test]
async fn ip_addresses_follow_the_services() {
    let server = Server::new().await;
    for (name, ip) in [("a", "10.43.0.7"), ("headless", "None")] {
        server.post(SERVICES, service(name, ip)).await.is(201);
    }
    let table = server.table(ADDRESSES).await.is(200);
    assert_eq!(table["rows"].as_array().unwrap().len(), 1);
    assert_eq!(table["rows"][0]["cells"], json!(["10.43.0.7", "services/shop/a"]));
    let mut all = Events::begin(&server, &format!("{ADDRESSES}?watch=true")).await;
    let mut events = Events::begin(&server, &format!("{ADDRESSES}/10.43.0.8?watch=true")).await;
    let created = server.post(SERVICES, service("b", "10.43.0.8")).await;
    created.is(201);
    let first = server.get(&format!("{ADDRESSES}?limit=1")).await.is(200);
    let token = first["metadata"]["continue"].as_str().unwrap();
    let external = json!({"spec": {"type": "ExternalName", "externalName": "a.test"}});
    let path = format!("{SERVICES}/a");
    server.patch(&path, "merge-patch", external).await.is(200);
    let path = format!("{SERVICES}/b");
    server.delete(&path, Value::Null).await.is(200);
    for expected in ["ADDED 10.43.0.7", "ADDED 10.43.0.8", "DELETED 10.43.0.7", "DELETED 10.43.0.8"]
    {
        assert_eq!(all.told().await, expected);
    }
    assert_eq!(events.told().await, "ADDED 10.43.0.8");
    assert_eq!(events.told().await, "DELETED 10.43.0.8");
    let rest = server.get(&format!("{ADDRESSES}?continue={token}")).await;
    assert_eq!(rest.is(200)["items"][0]["spec"]["parentRef"]["name"], "b");
}

#[tokio::test]
async fn derived_kinds_cannot_be_written() {
    let server = Server::new().await;
    let object = json!({"metadata": {"name": "a"}});
    for all in [RANGES, ADDRESSES] {
        let item_path = format!("{all}/a");
        let answers = [
            server.post(all, object.clone()).await,
            server.put(&item_path, object.clone()).await,
            server.apply(&item_path, "fieldManager=m", object.to_string()).await,
            server.delete(&item_path, Value::Null).await,
            server.delete(all, Value::Null).await,
        ];
        for answer in answers {
            answer.fails(405, "are read-only");
        }
    }
    let group = server.get("/apis/networking.k8s.io/v1").await.is(200);
    let addresses = group["resources"]
        .as_array()
        .unwrap()
        .iter()
        .find(|resource| resource["name"] == "ipaddresses")
        .unwrap();
    assert_eq!(addresses["verbs"], json!(["get", "list", "watch"]));
}
