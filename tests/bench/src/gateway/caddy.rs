//! Runs Caddy for the HTTPS benchmark: no administration port, no log and no certificate requests.

use std::fs;

use serde_json::json;
use skiff_tests::clients::installed;

use super::backends::Backends;
use super::proxy::{self, Program, Proxy};
use super::tls::Tls;

pub(super) fn start(backends: &Backends, tls: &Tls) -> Option<Proxy> {
    let address = proxy::address();
    let routes: Vec<_> = backends
        .services()
        .map(|(name, servers)| {
            let upstreams: Vec<_> = servers.iter().map(|server| json!({"dial": server})).collect();
            json!({"match": [{"path": [format!("/{name}/*")]}], "handle": [{
                "handler": "reverse_proxy",
                "upstreams": upstreams,
                "load_balancing": {"selection_policy": {"policy": "least_conn"}},
                "transport": {"protocol": "http", "keep_alive": {"max_idle_conns_per_host": 256}},
            }]})
        })
        .collect();
    let program = Program::start(installed("caddy/bin/caddy"), |folder| {
        let off = json!({"disable": true});
        let config = json!({
            "admin": {"disabled": true, "config": {"persist": false}},
            "storage": {"module": "file_system", "root": folder},
            "apps": {
                "tls": {"certificates": {"load_pem": [{"certificate": tls.certificate, "key": tls.key}]}},
                "http": {"servers": {
                    "plain": {"listen": [address], "routes": routes, "automatic_https": off},
                    "secure": {"listen": [tls.address], "routes": routes, "automatic_https": off,
                        "protocols": ["h1", "h2"], "tls_connection_policies": [{}]},
                }},
            },
        });
        let file = folder.join("caddy.json");
        fs::write(&file, config.to_string()).expect("write caddy.json");
        ["run", "--config", &file.display().to_string()].map(str::to_owned).to_vec()
    })?;
    Some(Proxy::program(program, address))
}
