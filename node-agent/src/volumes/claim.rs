//! Attaches PersistentVolumeClaims and NFS volumes to a pod. Each resolved claim is recorded in
//! `pods/UID/claims/VOLUME`, so that containers can restart while the servers are unreachable.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skiff_api::json::{at, text};
use skiff_api::k8s_openapi::api::core::v1::{HostPathVolumeSource, Volume};
use skiff_objects::PersistentVolume;

use super::nfs::Export;
use super::{VolumeError, Volumes, disk_error, host_path, mount_points, replicated, tree};
use crate::pod::DesiredPod;
use crate::runtime::{Driver, MountNamespace};

/// The subdirectory of a pod that holds its claim records.
const RECORDS: &str = "claims";

/// The storage behind one of a pod's volumes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ResolvedVolume {
    source: ClaimSource,
    pub(super) read_only: bool,
    /// Whether the agent may create the managed volume's directory. Always false when loaded from a pod's claim record,
    /// because the directory has existed before and must not be recreated empty.
    #[serde(skip)]
    is_new: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum ClaimSource {
    /// A managed volume, by directory name.
    Managed(String),
    /// A replicated volume, by name.
    Replicated(String),
    Local(PathBuf),
    /// A `hostPath` with its path and type.
    Host(String, String),
    Nfs(Export),
    /// A Docker volume, by name.
    Docker(String, Driver),
}

/// The name of the PersistentVolumeClaim that a volume uses, if any.
pub(crate) fn claim_name(pod: &DesiredPod, volume: &Volume) -> Option<String> {
    if let Some(source) = &volume.persistent_volume_claim {
        return Some(source.claim_name.clone());
    }
    let is_ephemeral = volume.ephemeral.is_some();
    is_ephemeral.then(|| format!("{}-{}", pod.pod.name, volume.name))
}

impl ResolvedVolume {
    /// Whether this is a Docker volume, whose location only Docker knows.
    pub(crate) const fn is_docker(&self) -> bool {
        matches!(self.source, ClaimSource::Docker(..))
    }

    /// Whether this is a directory that the agent manages.
    pub(super) const fn is_managed(&self) -> bool {
        matches!(self.source, ClaimSource::Managed(_) | ClaimSource::Replicated(_))
    }

    /// The volume's name, if it is replicated.
    pub(crate) fn replicated(&self) -> Option<&str> {
        let ClaimSource::Replicated(name) = &self.source else {
            return None;
        };
        Some(name)
    }

    /// Reads the PersistentVolume bound to a pod's volume; `None` if its source type is unsupported.
    pub(crate) fn read(volume: &Volume, persistent: &PersistentVolume) -> Option<Self> {
        let spec = persistent.spec();
        let field = |pointer| text(spec, pointer).to_owned();
        let source = if let Some(name) = skiff_api::volume::replicated::image(persistent) {
            ClaimSource::Replicated(name.into())
        } else if let Some(name) = skiff_api::volume::directory(persistent) {
            ClaimSource::Managed(name.into())
        } else if spec.get("local").is_some() {
            ClaimSource::Local(field("/local/path").into())
        } else if spec.get("hostPath").is_some() {
            ClaimSource::Host(field("/hostPath/path"), field("/hostPath/type"))
        } else if spec.get("nfs").is_some() {
            let options = spec.mount_options().iter().map(str::to_owned).collect();
            ClaimSource::Nfs(Export {
                server: field("/nfs/server"),
                path: field("/nfs/path"),
                options,
            })
        } else if spec.csi().driver() == skiff_api::volume::DOCKER {
            let name = at(spec, "/csi/volumeAttributes/driver").as_str();
            let name = name.unwrap_or("local").into();
            let options = spec
                .csi()
                .volume_attributes()
                .entries()
                .filter(|(key, _)| *key != "driver")
                .filter_map(|(key, value)| Some((key.into(), value.as_str()?.into())))
                .collect();
            ClaimSource::Docker(field("/csi/volumeHandle"), Driver { name, options })
        } else {
            return None;
        };
        let claim = volume.persistent_volume_claim.as_ref();
        let asked = claim.and_then(|source| source.read_only);
        let read_only = asked == Some(true) || spec.nfs().read_only() || spec.csi().read_only();
        let is_new = skiff_api::volume::used(persistent).is_none();
        Some(Self { source, read_only, is_new })
    }
}

impl Volumes {
    fn record(&self, pod: &DesiredPod, volume: &Volume) -> PathBuf {
        let records = self.root.join(&*pod.pod.uid).join(RECORDS);
        records.join(&volume.name)
    }

    /// The storage behind a claim or NFS volume; `None` for other volume types. Fails for a claim that is not attached
    /// yet.
    pub(crate) fn claimed(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
    ) -> Result<Option<ResolvedVolume>, VolumeError> {
        if let Some(nfs) = volume.nfs.clone() {
            let source = ClaimSource::Nfs(Export {
                server: nfs.server,
                path: nfs.path,
                options: Vec::new(),
            });
            return Ok(Some(ResolvedVolume {
                source,
                read_only: nfs.read_only == Some(true),
                is_new: false,
            }));
        }
        let record = self.record(pod, volume);
        let claimed = claim_name(pod, volume).map(|_| read(&record));
        let failed = disk_error(&volume.name, "read", &record);
        claimed.transpose().map_err(failed)
    }

    /// The storage's path, or the name and driver of a Docker volume.
    pub(super) fn locate(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
        claimed: ResolvedVolume,
    ) -> (PathBuf, Option<Driver>) {
        match claimed.source {
            ClaimSource::Managed(name) => (self.managed.dir(&name), None),
            ClaimSource::Replicated(name) => {
                (replicated::pod_dir(self.data_dir().unwrap_or(&self.root), &name), None)
            }
            ClaimSource::Local(path) => (path, None),
            ClaimSource::Host(path, _) => (path.into(), None),
            ClaimSource::Nfs(_) => (mount_points::of_pod(&pod.pod.uid).join(&volume.name), None),
            ClaimSource::Docker(name, driver) => (name.into(), Some(driver)),
        }
    }

    /// Prepares a volume's storage for mounting, and records the resolved claim in the pod's directory.
    pub(crate) fn attach(
        &self,
        pod: &DesiredPod,
        volume: &Volume,
        claimed: &ResolvedVolume,
        space: &MountNamespace,
    ) -> Result<(), VolumeError> {
        let (dir, _) = self.locate(pod, volume, claimed.clone());
        let ready = match &claimed.source {
            ClaimSource::Managed(name) if claimed.is_new => self.managed.create(name),
            ClaimSource::Managed(name) => self.managed.existing(name).map(drop),
            ClaimSource::Local(path) => fs::read_dir(path).map(drop),
            ClaimSource::Host(path, kind) => {
                let (path, type_) = (path.clone(), Some(kind.clone()));
                host_path::check(&volume.name, &HostPathVolumeSource { path, type_ })?;
                Ok(())
            }
            ClaimSource::Nfs(export) => export.mount(&dir, claimed.read_only, space),
            ClaimSource::Docker(..) | ClaimSource::Replicated(_) => Ok(()),
        };
        ready.map_err(disk_error(&volume.name, "attach", &dir))?;
        let record = self.record(pod, volume);
        if read(&record).is_ok() {
            return Ok(());
        }
        if matches!(
            claimed.source,
            ClaimSource::Managed(_) | ClaimSource::Replicated(_) | ClaimSource::Local(_)
        ) && !claimed.read_only
        {
            let is_used = matches!(&claimed.source, ClaimSource::Managed(name) | ClaimSource::Replicated(name) if self.is_attached(name, |_| true));
            let applied = match claimed.replicated() {
                Some(_) => space.enter(|| apply_fs_group(pod, &dir, is_used)),
                None => apply_fs_group(pod, &dir, is_used),
            };
            applied.map_err(disk_error(&volume.name, "apply fsGroup to", &dir))?;
        }
        write(&record, claimed).map_err(disk_error(&volume.name, "write", &record))
    }

    /// The directory of an attached claim. `None` for NFS, whose server may not respond, and for Docker volumes.
    pub(crate) fn local_claim(&self, pod: &DesiredPod, volume: &Volume) -> Option<PathBuf> {
        let claimed = self.claimed(pod, volume).ok()??;
        let is_local = !matches!(claimed.source, ClaimSource::Nfs(_) | ClaimSource::Docker(..));
        is_local.then(|| self.locate(pod, volume, claimed).0)
    }

    /// The managed directories that a pod may write to, each with its names among the pod's volumes.
    pub(crate) fn writable(&self, uid: &str) -> BTreeMap<String, Vec<String>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for record in
            fs::read_dir(self.root.join(uid).join(RECORDS)).into_iter().flatten().flatten()
        {
            if let Ok(claimed) = read(&record.path())
                && let (ClaimSource::Managed(directory), false) =
                    (claimed.source, claimed.read_only)
            {
                found.entry(directory).or_default().extend(record.file_name().into_string());
            }
        }
        found
    }

    /// The agent's data directory.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.root.parent()
    }

    /// The node's managed volumes.
    pub(crate) fn managed(&self) -> &super::ManagedVolumes {
        &self.managed
    }

    /// Whether the managed volume `directory` is attached to any pod. Only pods whose uid passes the `counts` filter
    /// are considered.
    pub(crate) fn is_attached(&self, directory: &str, counts: impl Fn(&str) -> bool) -> bool {
        self.stored().iter().any(|uid| counts(uid) && self.has_claim(uid, directory))
    }

    /// Whether a managed or replicated volume has been attached to a pod.
    pub(crate) fn has_claim(&self, uid: &str, directory: &str) -> bool {
        let records =
            fs::read_dir(self.root.join(uid).join(RECORDS)).into_iter().flatten().flatten();
        let mut claims = records.flat_map(|record| read(&record.path()));
        claims.any(|claimed| matches!(claimed.source, ClaimSource::Managed(name) | ClaimSource::Replicated(name) if name == directory))
    }
}

/// Applies `fsGroup` to a volume. File modes are left alone if another pod uses the volume and its root directory
/// already has the right group and mode, because a running database rejects wider permissions on its files.
fn apply_fs_group(pod: &DesiredPod, dir: &Path, is_used: bool) -> io::Result<()> {
    let spec = pod.spec();
    let Some(context) = &spec.security_context else {
        return Ok(());
    };
    let Some(group) = context.fs_group.and_then(|group| u32::try_from(group).ok()) else {
        return Ok(());
    };
    if (is_used || context.fs_group_change_policy.as_deref() == Some("OnRootMismatch"))
        && tree::is_shared(dir, group)?
    {
        return Ok(());
    }
    tree::share(dir, group)
}

fn read(record: &Path) -> io::Result<ResolvedVolume> {
    Ok(serde_json::from_slice(&fs::read(record)?)?)
}

/// Writes a claim record. The write is not atomic: a partly written record fails to parse and is then rewritten.
fn write(record: &Path, claimed: &ResolvedVolume) -> io::Result<()> {
    fs::create_dir_all(record.parent().unwrap_or(record))?;
    File::create(record)?.write_all(&serde_json::to_vec(claimed)?)
}
