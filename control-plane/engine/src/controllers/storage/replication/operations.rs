//! Checks an administrator's request for a replicated volume, and records it for the controller.

use skiff_api::Key;
use skiff_api::volume::replicated::{CopyState, Health, Operation, Record};

use crate::controllers::storage::copies;
use crate::policy::replicated::{INCAPABLE, port, store};
use crate::policy::volume::{active_users, bound_volume, find_node, is_ready};
use crate::{Draft, Stamper, State, Write};

/// The write that starts an operation. It has the key of the replicated PersistentVolume.
///
/// # Errors
/// A message that says why the operation is not possible.
pub fn decide(
    state: &State,
    claim: &Key,
    operation: &Operation,
    stamper: &mut Stamper,
) -> Result<Write, String> {
    let name = &claim.name;
    let object = state.get(claim).ok_or_else(|| format!("claim {name} does not exist"))?;
    let volume = bound_volume(state, &object.to_value())
        .ok_or_else(|| format!("claim {name} is not bound, so it has no data"))?;
    let mut draft = Draft::of(volume);
    let record = match (operation, Record::of(&draft.value)) {
        (Operation::Convert { node }, None) => {
            return copies::reserve_conversion(state, claim, node.as_deref(), stamper);
        }
        (Operation::Convert { .. }, Some(_)) => Err(format!("claim {name} is already replicated")),
        (_, None) => Err(format!("claim {name} is not replicated")),
        (Operation::Move { to, from }, Some(record)) => {
            begin_move(state, claim, record, to, from.as_deref())
        }
        (Operation::Promote { version, .. }, Some(record))
            if *version != record.placement.version =>
        {
            Err("the volume's copies have changed meanwhile; run the command again".into())
        }
        (Operation::Promote { node, .. }, Some(mut record)) => {
            record.promoting = Some(node.clone());
            record.promotion_loss(node).map(|_| record)
        }
        (Operation::Scrub { keep }, Some(mut record)) => {
            check_scrub(&record, keep.as_deref())?;
            record.scrub.restart(keep.clone(), stamper.at().0);
            Ok(record)
        }
        _ => Err("this server does not support the operation".into()),
    }?;
    store(&mut draft.value, &record);
    Ok(draft.write().unwrap_or_else(|| Write::unchanged(volume)))
}

fn check_scrub(record: &Record, keep: Option<&str>) -> Result<(), String> {
    if record.health == Health::Unavailable {
        let problem = record.problem.as_deref().unwrap_or_default();
        return Err(format!("the volume is unavailable. {problem}"));
    }
    if let Some(node) = record.unchecked().next() {
        return Err(format!(
            "the copy on {node} has no checksums yet; `skiff status` says how it gets them"
        ));
    }
    let Some(node) = keep else {
        return Ok(());
    };
    let is_away = |state| !matches!(state, CopyState::InSync | CopyState::Failed);
    if let Some((away, copy)) = record.copies.iter().find(|(_, copy)| is_away(copy.state)) {
        return Err(format!(
            "the copy on {away} {copy}, and may have the right data; wait until it is in sync, or run \
             `skiff node remove {away}` if that node is gone for good"
        ));
    }
    match record.copies.get(node) {
        Some(copy) if copy.state != CopyState::InSync => Err(format!("the copy on {node} {copy}")),
        Some(_) if record.scrub.damaged_bytes == 0 => {
            Err("no damage is known; run the command without --keep first".into())
        }
        Some(_) => Ok(()),
        None => Err(format!("node {node} has no copy of the volume")),
    }
}

fn begin_move(
    state: &State,
    claim: &Key,
    mut record: Record,
    to: &str,
    from: Option<&str>,
) -> Result<Record, String> {
    check_node(state, to)?;
    if record.health == Health::Unavailable {
        let problem = record.problem.unwrap_or_default();
        return Err(format!("the volume is unavailable. {problem}"));
    }
    if let Some(from) = from {
        let copies = &record.placement.copies;
        if !copies.contains_key(from) {
            return Err(format!("node {from} has no copy of the volume"));
        }
        if from == to || (copies.contains_key(to) && record.moving_to.as_deref() != Some(to)) {
            return Err(format!("node {to} already has a copy; choose a different node"));
        }
        if let Some((pod, _)) = active_users(state, claim).find(|(_, node)| *node == from) {
            let pod = &pod.key().name;
            return Err(format!(
                "pod {pod} uses the copy on {from}; move the pod first, for example with `skiff drain {from}`"
            ));
        }
    }
    (record.moving_to, record.moving_from) = (Some(to.into()), from.map(Into::into));
    Ok(record)
}

/// Checks a node that an administrator has chosen for a copy.
pub(crate) fn check_node(state: &State, node: &str) -> Result<(), String> {
    if !is_ready(state, node) {
        return Err(format!("node {node} does not exist or is not ready"));
    }
    let port = find_node(state, node).and_then(port);
    port.map(drop).ok_or_else(|| format!("node {node} {INCAPABLE}"))
}
