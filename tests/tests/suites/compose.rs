//! Runs a Docker Compose project in the cluster and checks its start order, DNS names, mounted files and removal.

mod behaviour;
mod flags;
mod oracle;
mod verbs;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use skiff_tests::cluster::{Cluster, PODS_MAX, free_address};
use skiff_tests::given::BUSYBOX;
use skiff_tests::wait;

/// The test's Compose file. `migrate` runs once and depends on the database. `web` starts only after `migrate` has
/// succeeded.
fn project(address: &str, data: &str) -> String {
    format!(
        r#"
name: shop
x-base: &base
  image: {BUSYBOX}
  stop_grace_period: 1s
services:
  web:
    <<: *base
    command: httpd -f -p 8080 -h /www
    ports: ["{address}:8080"]
    volumes: [./page.html:/www/index.html:ro]
    depends_on:
      migrate: {{condition: service_completed_successfully}}
  worker:
    <<: *base
    command: [sh, -c, "while sleep 1; do wget -qO- http://db:5432/rows; done"]
  migrate:
    <<: *base
    command: wget -O- http://db:5432/rows
    depends_on:
      db: {{condition: service_healthy}}
  db:
    <<: *base
    command: sh -c 'sleep 2; echo a row > /data/rows; exec httpd -f -p 5432 -h /data'
    healthcheck: {{test: wget -qO- http://127.0.0.1:5432/rows, interval: 1s}}
    volumes: ["data:/data"]
volumes:
  data: {{driver_opts: {{type: none, o: bind, device: {data}}}}}
"#
    )
}

#[test]
fn a_compose_project_runs_in_its_order_and_ends() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let address = free_address();
    let data = cluster.temp_dir().join("data");
    let _page = cluster.file("page.html", "one");
    let file = cluster.file("compose.yaml", &project(&address, &data.display().to_string()));

    let said = cluster.skiff(&format!("compose up -f {file}")).ok();
    let order = ["db created", "migrate created", "web created"];
    let order = order.map(|fact| said.find(fact).unwrap_or_else(|| panic!("{fact}: {said}")));
    assert!(order.is_sorted(), "{said}");
    assert!(said.contains(&format!("web listens at {address}")), "{said}");
    assert_eq!(page(&address), Ok("one".to_owned()));
    wait::until("the worker finds the database", PODS_MAX, || {
        let log = cluster.skiff("logs deploy/worker").result()?;
        if log.contains("a row") { Ok(()) } else { Err(log) }
    });

    assert!(cluster.skiff(&format!("compose ps -f {file}")).ok().contains("worker-"));
    assert!(cluster.skiff(&format!("compose logs --file {file} worker")).ok().contains("a row"));

    let _page = cluster.file("page.html", "two");
    let said = cluster.skiff(&format!("compose up -f {file}")).ok();
    assert!(said.contains("service db unchanged"), "{said}");
    assert_eq!(page(&address), Ok("two".to_owned()));

    let worker = "  worker:\n";
    let once = project(&address, &data.display().to_string());
    let once = once.replace(worker, &format!("{worker}    restart: 'no'\n"));
    let file = cluster.file("compose.yaml", &once);
    let said = cluster.skiff(&format!("compose up -f {file}")).ok();
    assert!(said.contains("service worker created"), "{said}");
    cluster.skiff("get deploy worker").refused();

    let said = cluster.skiff(&format!("compose down -f {file}")).ok();
    assert!(said.contains("service web deleted"), "{said}");
    assert!(cluster.pods("default", "app").is_empty());
    assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "a row\n");
}

/// Fetches `/` from an address over HTTP.
fn page(address: &str) -> Result<String, String> {
    let mut stream = TcpStream::connect(address).map_err(|why| why.to_string())?;
    let mut answer = String::new();
    let request = "GET / HTTP/1.0\r\n\r\n";
    stream
        .write_all(request.as_bytes())
        .and_then(|()| stream.read_to_string(&mut answer))
        .map_err(|why| why.to_string())?;
    let (_, body) = answer.split_once("\r\n\r\n").ok_or("no page")?;
    Ok(body.to_owned())
}
