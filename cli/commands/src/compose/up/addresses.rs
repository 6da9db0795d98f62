//! Prints where a service's ports are published.

use skiff_objects::{ContainerPort, Pod};
use skiff_operations::release::Running;

use crate::output::error::CliError;
use crate::output::print;

/// Where a port is published, if it is.
fn address(pod: &Pod, port: &ContainerPort) -> Option<String> {
    let number = port.host_port_opt().filter(|number| *number != 0)?;
    let protocol = if port.protocol() == "UDP" { "/udp" } else { "" };
    let node = pod.status().host_ip_opt().unwrap_or("its node");
    Some(match port.host_ip() {
        "" | "0.0.0.0" => format!(
            "{node}:{number}{protocol} and at the node's other addresses, including public ones"
        ),
        ip if ip.contains(':') => format!("[{ip}]:{number}{protocol}"),
        ip => format!("{ip}:{number}{protocol}"),
    })
}

/// Prints the addresses of a service's published ports.
pub(super) fn announce(name: &str, running: &Running) -> Result<(), CliError> {
    for pod in &running.pods {
        let ports = pod.spec().containers().iter().take(1).flat_map(|container| container.ports());
        for address in ports.filter_map(|port| address(pod, port)) {
            print::line(&format!("{name} listens at {address}"))?;
        }
    }
    Ok(())
}
