//! Runs Traefik for the HTTPS benchmark: routes from a file, no log and no version check.

use std::fs;

use serde_json::{Value, json};
use skiff_tests::clients::installed;

use super::backends::Backends;
use super::proxy::{self, Program, Proxy};
use super::tls::Tls;

pub(super) fn start(backends: &Backends, tls: &Tls) -> Option<Proxy> {
    let address = proxy::address();
    let program = Program::start(installed("traefik/bin/traefik"), |folder| {
        let file = folder.join("routes.yaml");
        let routes = routes(backends, &tls.write(folder));
        fs::write(&file, routes.to_string()).expect("write routes.yaml");
        vec![
            "--global.checknewversion=false".to_owned(),
            "--global.sendanonymoususage=false".to_owned(),
            format!("--entrypoints.plain.address={address}"),
            format!("--entrypoints.secure.address={}", tls.address),
            "--entrypoints.secure.http.tls=true".to_owned(),
            format!("--providers.file.filename={}", file.display()),
        ]
    })?;
    Some(Proxy::program(program, address))
}

fn routes(backends: &Backends, pem: &str) -> Value {
    let mut config = json!({"tls": {"certificates": [{"certFile": pem, "keyFile": pem}]}});
    for (name, servers) in backends.services() {
        let url = |server| json!({"url": format!("http://{server}")});
        let servers: Vec<_> = servers.iter().map(url).collect();
        let rule = format!("PathPrefix(`/{name}/`)");
        config["http"]["routers"][name] = json!({"rule": rule, "service": name});
        config["http"]["services"][name] = json!({"loadBalancer": {"servers": servers}});
    }
    config
}
