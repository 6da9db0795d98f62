//! Benchmarks what the policies of a Compose project cost, in rounds with and without them. The server is a thread in a
//! pod's network, so that the kernel's share of each request is as large as it can be.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_tests::developer::Developer;
use skiff_tests::given::BUSYBOX;
use skiff_tests::netns;

use crate::report::{Row, ratios};

const ROUND: Duration = Duration::from_secs(1);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: site.test\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
/// The services of other projects, whose policies share the node's table.
const OTHERS: usize = 10;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let developer = deploy();
    let world = &developer.world;
    let client = world.pod("default", "client");
    let site = world.pod("default", "site");
    let listener = netns::inside(&site.namespace(), || TcpListener::bind("0.0.0.0:8080"));
    thread::spawn(move || serve(&listener.expect("listen in the pod")));
    let in_pod = client.namespace();
    let on_node = world.hosts().namespace_file(0);
    let direct = format!("{}:8080", site.address);
    let gateway = "127.0.0.1:80";
    let paths = [
        ("Between services, one connection", &in_pod, &*direct, true),
        ("Between services, a connection for each request", &in_pod, &*direct, false),
        ("From the gateway's node, one connection", &on_node, &*direct, true),
        ("Through the gateway", &on_node, gateway, true),
    ];
    developer.eventually("get site.test");
    let mut policies: Value =
        serde_json::from_str(&developer.ok("skiff get networkpolicies -A -o json")).expect("JSON");
    for policy in policies["items"].as_array_mut().into_iter().flatten() {
        let meta = &policy["metadata"];
        policy["metadata"] = json!({"name": meta["name"], "namespace": meta["namespace"], "annotations": meta["annotations"]});
    }
    let file = world.cluster.file("policies.json", &policies.to_string());
    let mut rates = paths.map(|_| [Vec::new(), Vec::new()]);
    for _ in 0..rounds {
        for (side, verb) in ["delete", "create"].into_iter().enumerate() {
            developer.ok(&format!("skiff {verb} -f {file}; sleep 1"));
            for (rates, (_, from, to, is_kept)) in rates.iter_mut().zip(paths) {
                rates[side].push(requests_per_second(from, to, is_kept));
            }
        }
    }
    let rows = paths.into_iter().zip(rates).flat_map(|((name, ..), [open, closed])| {
        let ratio = Row::new(&format!("{name}: with policies"), "×", &ratios(&closed, &open));
        [Row::new(&format!("{name}: without"), "requests/s", &open), ratio.at_least(0.95)]
    });
    rows.collect()
}

/// A client on the first node, and a site with other projects on the second.
fn deploy() -> Developer {
    let mut developer = Developer::start(&[], 0);
    for node in 0..2 {
        developer.world.docker(node).busybox_image(BUSYBOX);
    }
    developer.join(0..2);
    developer.ok(&format!(
        r#"echo 'services:
  client: {{image: {BUSYBOX}}}
  site: {{image: {BUSYBOX}, command: "sh -c \"echo >/index.html; httpd -f -p 8080 & sleep 20; kill $$!; wait; sleep 9999\"", x-skiff: {{host: site.test, port: 8080}}}}' >compose.yaml
        skiff cordon n1; skiff compose up client; skiff uncordon n1; skiff cordon n0; skiff compose up site
        for other in $(seq {OTHERS}); do skiff compose up client -n other-$other; done
        for _ in $(seq 30); do skiff compose exec site busybox pidof httpd || break; sleep 1; done"#
    ));
    developer
}

fn serve(listener: &TcpListener) {
    thread::scope(|scope| {
        // Each thread has one connection at a time, and the gateway keeps a few.
        for _ in 0..16 {
            scope.spawn(|| {
                let mut request = [0; 1024];
                for mut stream in listener.incoming().flatten() {
                    while stream.read(&mut request).is_ok_and(|count| count > 0)
                        && stream.write_all(RESPONSE).is_ok()
                    {}
                }
            });
        }
    });
}

fn requests_per_second(namespace: &Path, address: &str, is_kept: bool) -> f64 {
    netns::inside(namespace, || {
        let connect = || TcpStream::connect(address).expect("connect");
        let (mut stream, mut response) = (connect(), [0; 1024]);
        let (began, mut count) = (Instant::now(), 0_u32);
        while began.elapsed() < ROUND {
            stream.write_all(REQUEST).expect("send a request");
            let length = stream.read(&mut response).expect("read the response");
            assert!(
                response[..length].ends_with(b"ok"),
                "{}",
                String::from_utf8_lossy(&response[..length])
            );
            count += 1;
            if !is_kept {
                // A reset leaves no port in TIME_WAIT.
                rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))
                    .expect("set the option");
                stream = connect();
            }
        }
        f64::from(count) / began.elapsed().as_secs_f64()
    })
}
