//! Finds what a pod of a copied namespace would share with the original.

use std::path::Path;

use skiff_objects::{PodSpec, Volume};

/// Directories with the sockets of the node's daemons. A read-only mount does not prevent connections to a socket.
const SOCKET_DIRECTORIES: [&str; 2] = ["/run", "/var/run"];
/// The fields of a pod that give it a namespace of its node.
const HOST_NAMESPACES: [&str; 3] = ["hostNetwork", "hostPID", "hostIPC"];

/// Something outside the namespace, through which a pod could change what the original uses.
#[derive(Debug, thiserror::Error)]
pub enum Shared<'a> {
    /// A directory of the node.
    #[error("it could write to the host path {0}")]
    HostPath(&'a str),
    /// An export.
    #[error("it could write to the NFS share {server}:{path}")]
    Nfs {
        /// The NFS server.
        server: &'a str,
        /// The exported directory.
        path: &'a str,
    },
    /// A daemon of the node.
    #[error("it could connect to a socket at the host path {0}")]
    Socket(&'a str),
    /// The node's network, processes or shared memory.
    #[error("it has {0}")]
    HostNamespace(&'a str),
}

/// The first thing that a pod spec would share with the original.
#[must_use]
pub fn shared(spec: &PodSpec) -> Option<Shared<'_>> {
    all_shared(spec).next()
}

/// All that a pod spec would share with the original.
pub fn all_shared(spec: &PodSpec) -> impl Iterator<Item = Shared<'_>> {
    let volumes = spec.volumes().iter().filter_map(|volume| shared_volume(spec, volume));
    let namespaces = HOST_NAMESPACES.into_iter().filter(|field| spec[*field] == true);
    volumes.chain(namespaces.map(Shared::HostNamespace))
}

fn shared_volume<'a>(spec: &PodSpec, volume: &'a Volume) -> Option<Shared<'a>> {
    let containers = spec.containers().iter().chain(spec.init_containers());
    let is_writable = containers
        .flat_map(|container| container.volume_mounts())
        .any(|mount| mount.name_opt() == volume.name_opt() && !mount.read_only());
    if volume.has_host_path() {
        let path = volume.host_path().path();
        if volume.host_path().type_() == "Socket" || may_have_socket(path) {
            return Some(Shared::Socket(path));
        }
        return is_writable.then_some(Shared::HostPath(path));
    }
    let is_shared = volume.has_nfs() && is_writable && !volume.nfs().read_only();
    is_shared.then(|| Shared::Nfs { server: volume.nfs().server(), path: volume.nfs().path() })
}

fn may_have_socket(path: &str) -> bool {
    let overlaps = |directory| {
        Path::new(path).starts_with(directory) || Path::new(directory).starts_with(path)
    };
    path.ends_with(".sock") || SOCKET_DIRECTORIES.into_iter().any(overlaps)
}
