//! A pod's last data arrives after its process has exited.

use std::io::{self, Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::json;
use skiff_tests::{given, wait};

use super::{SOON, apply, eventually, install};

/// More than a receiver buffers, and less than the sender does.
const BYTES: u64 = 30_000;

#[test]
fn data_that_was_written_before_an_exit_arrives_or_its_connection_is_reset() {
    let site = install();
    let listener = TcpListener::bind((site.machines.hosts().own_address(), 0)).unwrap();
    rustix::net::sockopt::set_socket_recv_buffer_size(&listener, 2048).unwrap();
    let to = listener.local_addr().unwrap();
    let script = format!(
        "sleep 1; exec busybox nc {} {} -e sh -c 'read go; busybox head -c {BYTES} /dev/zero'",
        to.ip(),
        to.port()
    );
    let cases = [
        ("deferred", json!({"terminationGracePeriodSeconds": 120}), Ok(BYTES)),
        (
            "sandbox",
            json!({"terminationGracePeriodSeconds": 120, "shareProcessNamespace": true}),
            Ok(BYTES),
        ),
        ("late", json!({}), Err(io::ErrorKind::ConnectionReset)),
    ];
    for (name, fields, expected) in cases {
        let mut pod = given::pod(name, &script);
        pod["spec"]["restartPolicy"] = json!("Never");
        pod["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        apply(&site, &pod);
        eventually(&site, &format!("skiff get pod {name} | grep Running"));
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream.write_all(b"go\n").unwrap();
        eventually(&site, &format!("skiff get pod {name} | grep Completed"));
        let outcome = match expected {
            Ok(_) => read_slowly(stream),
            Err(_) => Err(wait::until("the grace period ends", SOON, || {
                stream.take_error().unwrap().ok_or_else(String::new)
            })),
        };
        assert_eq!(outcome.map_err(|error| error.kind()), expected, "{name}");
    }
}

/// Reads at 700 kB/s, and returns the number of bytes.
fn read_slowly(mut stream: impl Read) -> io::Result<u64> {
    let mut total = 0;
    loop {
        match io::copy(&mut stream.by_ref().take(70_000), &mut io::sink())? {
            0 => return Ok(total),
            count => total += count,
        }
        wait::pause(Duration::from_millis(100));
    }
}

mod full {
    use super::*;

    /// Like nginx after SIGQUIT, it exits once it has written all responses.
    const SERVER: &str = "busybox head -c 20000000 /dev/zero >/big; httpd -f & server=$!
        trap 'kill $server; while busybox pidof httpd; do sleep 0.1; done; exit' TERM; wait";

    #[test]
    fn slow_downloads_complete_during_ten_rollouts() {
        let site = install();
        site.shell(0, "skiff delete pod web");
        let mut deployment = given::deployment("web", 1, SERVER);
        let spec = &mut deployment["spec"]["template"]["spec"];
        spec["terminationGracePeriodSeconds"] = json!(120);
        spec["containers"][0]["readinessProbe"] =
            json!({"tcpSocket": {"port": 80}, "periodSeconds": 1});
        apply(&site, &deployment);
        let gateway = site.machines.hosts().address(0);
        super::super::gets(&site, &format!("-I {gateway}/big"), "200");
        let downloads: Vec<_> = (0..10).map(|_| {
            let mut stream = TcpStream::connect((&*gateway, 80)).unwrap();
            stream.set_read_timeout(Some(SOON)).unwrap();
            stream.write_all(b"GET /big HTTP/1.1\r\nHost: web.example\r\nConnection: close\r\n\r\n").unwrap();
            let download = std::thread::spawn(move || read_slowly(stream));
            site.shell(0, "skiff rollout restart deployment/web; skiff rollout status deployment/web; sleep 1");
            download
        }).collect();
        let sizes: Vec<_> =
            downloads.into_iter().map(|handle| handle.join().unwrap().unwrap_or(0)).collect();
        assert!(sizes.iter().all(|size| *size > 20_000_000), "{sizes:?}");
    }
}
