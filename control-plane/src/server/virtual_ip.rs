//! Checks `--virtual-ip` against the server's other settings. Pure, except that it asks the kernel for this machine's
//! address.

use std::net::IpAddr;

use skiff_engine::policy::network::Settings;
use skiff_util::dial::host_of;

use super::{ServerConfig, naming};

/// Says why the configured virtual IP cannot work.
pub(super) fn check(config: &ServerConfig, network: &Settings) -> Result<(), String> {
    let Some(address) = config.virtual_ip else {
        return Ok(());
    };
    let advertised = naming::advertised(config, config.listen);
    let is_own =
        config.listen.ip() == IpAddr::V4(address) || host_of(&advertised).parse() == Ok(address);
    let why = if is_own {
        "it is this server's own address, in --listen or --advertise; choose an unused address of the same subnet"
    } else if config.listen.ip().is_loopback() {
        "this server listens only on loopback; start it with --listen 0.0.0.0:6443"
    } else if config.join.servers.is_empty() && network.is_internal(address) {
        "it lies in the pod or Service range; choose an unused address of the servers' subnet"
    } else {
        return Ok(());
    };
    Err(format!("cannot use --virtual-ip {address}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_virtual_ip_that_cannot_work_is_refused() {
        let cases = [
            ("an unused address", "192.0.2.1:6443", None, "192.0.2.9", ""),
            ("the listen address", "192.0.2.1:6443", None, "192.0.2.1", "own address"),
            ("the advertised one", "0.0.0.0:6443", Some("192.0.2.9"), "192.0.2.9", "own address"),
            ("a loopback server", "127.0.0.1:6443", None, "192.0.2.9", "only on loopback"),
            ("a pod's address", "192.0.2.1:6443", None, "10.42.0.9", "pod or Service range"),
        ];
        for (name, listen, advertise, address, words) in cases {
            let mut config = ServerConfig::new("D".into(), listen.parse().unwrap());
            config.advertise = advertise.map(str::to_owned);
            config.virtual_ip = address.parse().ok();
            let why = check(&config, &Settings::default()).err().unwrap_or_default();
            assert!(why.contains(words) && why.is_empty() == words.is_empty(), "{name}: {why}");
        }
    }
}
