//! The last step of the write path: allocates Service addresses, host names and quota, and builds the guarded write.

use skiff_api::{Kind, Object, Status, Subresource};

use super::{Request, WriteProgress};
use crate::policy::quota::Quotas;
use crate::policy::{host_names, network};
use crate::{State, Write, admit};

/// The result of a request that was not refused.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The object as it will be, or its last state if it is removed. It has the revision from before the write.
    pub object: Object,
    /// Whether the object is removed from the state.
    pub removes: bool,
    /// The write to propose; `None` for a dry run or if nothing changes. If the write conflicts, the caller must
    /// process the request again on the current state.
    pub write: Option<Write>,
}

impl Decision {
    pub(super) const fn unchanged(object: Object) -> Self {
        Self { object, removes: false, write: None }
    }
}

/// A request that has passed admission and all webhooks.
pub struct Admitted<'a> {
    pending: Pending<'a>,
    allocates: bool,
    dry_run: bool,
}

enum Pending<'a> {
    /// A new object, and an optional precondition write to apply atomically with its creation.
    Create(Object, Option<Write>),
    Update(&'a Object, Object),
    Decided(Decision),
}

impl<'a> Admitted<'a> {
    pub(super) fn create(
        request: &Request<'_>,
        new: Object,
        guard: Option<Write>,
    ) -> WriteProgress<'a> {
        Self::step(request, allocates(request, &new), Pending::Create(new, guard))
    }

    pub(super) fn update(request: &Request<'_>, old: &'a Object, new: Object) -> WriteProgress<'a> {
        Self::step(request, allocates(request, &new), Pending::Update(old, new))
    }

    pub(super) fn decided(request: &Request<'_>, decision: Decision) -> WriteProgress<'a> {
        Self::step(request, false, Pending::Decided(decision))
    }

    /// Makes a dry run return its write, for a caller that applies it to a [`crate::Fork`].
    pub const fn keep_write(&mut self) {
        self.dry_run = false;
    }

    fn step(request: &Request<'_>, allocates: bool, pending: Pending<'a>) -> WriteProgress<'a> {
        WriteProgress::Admitted(Self { pending, allocates, dry_run: request.dry_run })
    }

    /// The object after the request, or its last state if it is removed.
    #[must_use]
    pub const fn object(&self) -> &Object {
        match &self.pending {
            Pending::Create(new, _) | Pending::Update(_, new) => new,
            Pending::Decided(decision) => &decision.object,
        }
    }

    /// Whether [`Self::object`] is going to be stored.
    #[must_use]
    pub fn stores(&self) -> bool {
        match &self.pending {
            Pending::Create(..) => true,
            Pending::Update(_, new) => !admit::is_removable(new),
            Pending::Decided(decision) => !decision.removes && decision.write.is_some(),
        }
    }

    /// Stores `converted` in place of [`Self::object`]. `state` is the state that the request was admitted on.
    pub fn store_as(&mut self, state: &'a State, converted: Object) {
        if let Pending::Create(new, _) = &mut self.pending {
            *new = converted;
        } else if let Some(old) = state.get(converted.key()) {
            self.pending = Pending::Update(old, converted);
        }
    }

    /// Whether the request allocates addresses, ports, host names or quota. Two such requests must not be finished on the same
    /// state. The caller must therefore take a lock, read the state for [`Self::finish`], and hold the lock until the
    /// write is applied.
    #[must_use]
    pub const fn needs_lock(&self) -> bool {
        self.allocates
    }

    /// Allocates from `state` and builds the write.
    ///
    /// # Errors
    /// 403 if a quota is exceeded or a host name is taken, 422 if a requested address or port is not available, 500 if a range is full.
    pub fn finish(self, state: &State) -> Result<Decision, Status> {
        let state = self.allocates.then_some(state);
        let mut decision = match self.pending {
            Pending::Decided(decision) => decision,
            Pending::Create(new, guard) => {
                let (object, quotas) = allocate(state, None, new)?;
                let write = guard.into_iter().fold(Write::create(object.clone()), Write::and);
                Decision { object, removes: false, write: Some(charge(quotas, write)) }
            }
            Pending::Update(old, new) => {
                let (new, quotas) = allocate(state, Some(old), new)?;
                if new.same_content(old) {
                    return Ok(Decision::unchanged(old.clone()));
                }
                let removes = admit::is_removable(&new);
                let write = if removes {
                    Write::remove(old)
                } else {
                    charge(quotas, Write::replace(old, new.clone()))
                };
                Decision { object: new.with_revision(old.revision()), removes, write: Some(write) }
            }
        };
        decision.write.take_if(|_| self.dry_run);
        Ok(decision)
    }
}

fn allocates(request: &Request<'_>, object: &Object) -> bool {
    let key = object.key();
    matches!(request.part, None | Some(Subresource::Resize))
        && (matches!(key.kind, Kind::Service | Kind::Ingress)
            || Quotas::limit(request.state, &key.namespace, key.kind))
}

/// Gives a Service its addresses and ports, checks an Ingress's names, and reserves quota for any object. Does nothing without a state.
fn allocate(
    state: Option<&State>,
    old: Option<&Object>,
    mut new: Object,
) -> Result<(Object, Option<Quotas>), Status> {
    let Some(state) = state else {
        return Ok((new, None));
    };
    if new.kind() == Kind::Service {
        new = network::allocate(state, new)?;
    } else if new.kind() == Kind::Ingress {
        host_names::admit(state, old, &new)?;
    }
    let key = new.key();
    let mut quotas = Quotas::read(state, &key.namespace);
    let reserved = quotas.reserve(old, &new);
    reserved.map_err(|why| why.status(key.kind, &key.name))?;
    Ok((new, Some(quotas)))
}

fn charge(quotas: Option<Quotas>, write: Write) -> Write {
    match quotas {
        Some(quotas) => quotas.charge(write),
        None => write,
    }
}
