//! Explains a recovery verdict to the operator. Pure.

use super::{Survivor, Verdict};

/// Describes the survivors, the Raft group, the reasons to stop and the possible losses, one message each.
#[must_use]
pub fn explain(survivors: &[Survivor], verdict: &Verdict) -> Vec<String> {
    let mut lines: Vec<String> = survivors.iter().map(describe).collect();
    let (Some(chosen), Some(best)) = (survivors.get(verdict.chosen), survivors.get(verdict.best))
    else {
        return lines;
    };
    if verdict.done {
        lines.push(format!(
            "{} is already the only member of its cluster: just start it",
            name(chosen, chosen.id)
        ));
        return lines;
    }
    lines.push(group(best, &verdict.missing));
    lines.extend(obstacles(survivors, verdict, chosen, best));
    lines.extend(losses(chosen, verdict));
    lines
}

fn describe(survivor: &Survivor) -> String {
    let Survivor { id, term, last_index, last_term, commit, checkpoint, revision, .. } = survivor;
    format!(
        "{}: last entry {last_index} of term {last_term}, committed up to {commit}, checkpoint at \
             {checkpoint}, term {term}, revision {revision}",
        name(survivor, *id)
    )
}

/// Formats a member for display, with its name if this survivor knows it.
fn name(survivor: &Survivor, id: u64) -> String {
    match survivor.names.get(&id) {
        Some(name) if !name.is_empty() => format!("server {name:?} (member {id})"),
        _ => format!("member {id}"),
    }
}

fn names(survivor: &Survivor, ids: &[u64]) -> String {
    let names: Vec<String> = ids.iter().map(|id| name(survivor, *id)).collect();
    names.join(", ")
}

fn group(best: &Survivor, missing: &[u64]) -> String {
    let quorum = best.voters.len() / 2 + 1;
    let mut text = format!(
        "Voters at entry {}: {}; the quorum is {quorum}",
        best.last_index,
        names(best, &best.voters)
    );
    if !best.outgoing.is_empty() {
        text += &format!(
            ", plus a majority of {} because a membership change is in progress",
            names(best, &best.outgoing)
        );
    }
    if !best.learners.is_empty() {
        text += &format!("; learners: {}", names(best, &best.learners));
    }
    if missing.is_empty() {
        return text;
    }
    text += &format!(
        "\nNo data from {}: if one of their data directories is still readable, add it with --data-dir or --survivor",
        names(best, missing)
    );
    text
}

/// The reasons not to proceed, because a safer option exists.
fn obstacles(
    survivors: &[Survivor],
    verdict: &Verdict,
    chosen: &Survivor,
    best: &Survivor,
) -> Vec<String> {
    let mut lines = Vec::new();
    let this = name(chosen, chosen.id);
    if let Some(other) = verdict.recovered.and_then(|at| survivors.get(at)) {
        lines.push(format!(
            "STOP: {} was already recovered as a single-server cluster; join the others to it",
            name(other, other.id)
        ));
    }
    if verdict.quorum_survives {
        lines.push(
            "STOP: these members still form a quorum. Start their servers instead: nothing is lost, and no recovery is needed"
                .into(),
        );
    }
    if verdict.chosen != verdict.best {
        lines.push(format!(
            "STOP: {} is more up to date: it has entry {} of term {}, while {this} only has entry {} of \
                 term {}. Recover that server instead",
            name(best, best.id),
            best.last_index,
            best.last_term,
            chosen.last_index,
            chosen.last_term
        ));
    }
    if let Some(committed) = verdict.forfeits_committed {
        lines.push(format!(
            "STOP: entries {} to {committed} were acknowledged but would be lost, because {this} does not have them",
            chosen.last_index + 1
        ));
    }
    if !verdict.member {
        lines.push(format!("STOP: {this} was no longer a member at entry {}", best.last_index));
    }
    lines
}

fn losses(chosen: &Survivor, verdict: &Verdict) -> Vec<String> {
    let (commit, last) = (chosen.commit, chosen.last_index);
    let mut lines = vec![format!(
        "Everything up to entry {last} would be kept, as stored on {}",
        name(chosen, chosen.id)
    )];
    if commit < last {
        lines.push(format!(
            "The last entries ({} to {last}) may not have been acknowledged, but would be kept too",
            commit + 1
        ));
    }
    if verdict.may_have_lost {
        lines.push(format!(
            "The last writes before the failure may be lost: the missing members may have acknowledged \
                 writes after entry {last}"
        ));
    } else if verdict.chosen == verdict.best && verdict.forfeits_committed.is_none() {
        lines.push("No acknowledged write would be lost".into());
    }
    lines
}

#[cfg(test)]
mod tests;
