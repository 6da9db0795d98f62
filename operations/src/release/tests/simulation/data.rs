//! The simulated data, and the server's part in an exchange. The engine makes the decisions.

use skiff_api::volume::inventory::data_name;
use skiff_api::{Key, Kind};
use skiff_backup::wire::Commit;
use skiff_engine::Fork;
use skiff_engine::controllers::storage::copies::exchange::{self, Replaced};
use skiff_engine::controllers::storage::copies::staging::{self, Goal};
use skiff_engine::controllers::storage::writers;
use skiff_engine::policy::release::lease_of;
use skiff_engine::policy::volume::bound_volume;
use skiff_records::lease::{Hold, LeaseId};
use skiff_records::points::CopyContents;
use skiff_records::release::Standing;
use skiff_records::request::Request;

use super::cluster::{Cluster, image_of};
use crate::Error;
use crate::data::DataFailure;
use crate::objects::write::{Desired, Form, copy};
use crate::release::Stored;
use crate::release::tests::NAMESPACE;

/// The content of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Disk {
    /// The images of the migrations that have changed it.
    pub(super) migrations: Vec<String>,
    pub(super) orders: u32,
}

#[derive(Clone)]
pub(super) struct Backup {
    pub(super) image: String,
    pub(super) data: Disk,
    objects: Vec<Stored>,
}

pub(super) fn claim() -> Key {
    Key::new(Kind::PersistentVolumeClaim, NAMESPACE, "data")
}

fn refused(error: exchange::Refused) -> Error {
    if matches!(error, exchange::Refused::TakenOver) {
        return Error::TakenOver;
    }
    assert!(matches!(error, exchange::Refused::HoldEnded), "{error}");
    DataFailure::Reported(error.to_string()).into()
}

impl Backup {
    /// What a restore writes.
    pub(super) fn writes(&self, cluster: &Cluster) -> Vec<Request> {
        let write = |(key, object): &Stored| {
            let wanted = Desired::new(key.clone(), copy(key.kind, object), Form::Copy);
            wanted.request(cluster.get(key).as_ref())
        };
        self.objects.iter().filter_map(write).collect()
    }
}

impl Cluster {
    /// The directory that the claim has.
    pub(super) fn directory(&self) -> String {
        let volume = bound_volume(&self.state, &self.get(&claim()).unwrap()).unwrap();
        data_name(&volume.to_value()).unwrap().to_owned()
    }

    pub(super) fn data(&self) -> Disk {
        self.disks.get(&self.directory()).cloned().unwrap_or_default()
    }

    /// Takes a backup, if a good release runs.
    pub(super) fn back_up(&mut self) {
        let mut objects = self.objects();
        objects.retain(|(key, _)| matches!(key.kind, Kind::Deployment | Kind::Ingress));
        if self.basis().standing() == Standing::Current {
            let image = image_of(&objects[0].1);
            self.backup = Some(Backup { image, data: self.data(), objects });
        }
    }

    pub(super) fn stage(&mut self) -> CopyContents {
        let mut stamper = self.stamper();
        let write =
            staging::stage(&self.state, &claim(), None, Goal::Restore, &mut stamper).unwrap();
        let key = write.key().clone();
        self.apply(vec![write]);
        CopyContents::of(&self.get(&key).unwrap())
    }

    pub(super) fn hold(&mut self, lease: &LeaseId, hold: &Hold) -> Result<Replaced, Error> {
        let mut stamper = self.stamper();
        let (write, running) =
            writers::stop(&self.state, lease, hold, &mut stamper).map_err(refused)?;
        self.apply(vec![write]);
        Ok(running)
    }

    pub(super) fn commit(&mut self, commit: &Commit) -> Result<Replaced, Error> {
        if commit.exchanges.iter().any(|exchange| exchange.is_done(&self.state)) {
            return Ok(Replaced::default());
        }
        if commit.leases.iter().any(|id| lease_of(&self.state, id).is_none()) {
            return Err(Error::TakenOver);
        }
        self.fork = Some(Fork::new(self.state.clone()));
        commit.writes.iter().for_each(|request| self.send(request));
        let fork = self.fork.take().unwrap();
        self.state = fork.base.clone();
        let (write, mut replaced) =
            exchange::commit(fork, &commit.exchanges, &commit.leases, &mut self.stamper())
                .map_err(refused)?;
        let replaced = replaced.pop().unwrap();
        for name in replaced.pods.keys() {
            super::invariants::may_be_deleted(
                &self.get(&Key::new(Kind::Pod, NAMESPACE, name)).unwrap(),
            );
        }
        self.apply(write.into_iter().collect());
        assert!(commit.exchanges[0].is_done(&self.state), "the write conflicts with itself");
        Ok(replaced)
    }
}
