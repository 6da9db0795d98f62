//! Damages a block in one copy of PostgreSQL's volume, and checks that it is never read and is repaired.

use super::checks::{Check, require};
use super::lab::{Lab, SETUP_MAX};
use crate::storage_hosts::Copies;
use crate::wait;

const CLAIM: &str = "data-db-0";

fn damage(lab: &Lab, choose: fn(&Copies) -> Option<usize>) {
    let machine = wait::until("the copy is known", SETUP_MAX, || {
        choose(&lab.copies_of(CLAIM)?).ok_or("there is none".to_owned())
    });
    lab.shell(machine, "eventually damage_block").ok();
    lab.note(&format!("damaged a block on m{machine}"));
}

pub(super) fn on_primary(lab: &mut Lab, _machine: usize) {
    damage(lab, |copies| Some(copies.primary));
}

pub(super) fn on_secondary(lab: &mut Lab, _machine: usize) {
    damage(lab, |copies| copies.secondaries.iter().chain(&copies.stale).next().copied());
}

impl Lab {
    /// Whether the damaged table reads as it was written.
    pub(super) fn hides_damage(&self) -> Check {
        self.numbers().try_for_each(|machine| {
            let read = self.shell(machine, "read_damaged_table").result();
            read.map(drop).map_err(|why| format!("m{machine} reads a damaged block: {why}"))
        })
    }

    /// Whether a scrub leaves no damage in any image. It stands for the periodic one, which would take a week to come.
    pub(super) fn repairs_damage(&self) -> Check {
        let scrub = format!("timeout 120 skiff volume scrub {CLAIM}");
        self.shell(self.operator, &scrub).result()?;
        self.numbers().try_for_each(|machine| {
            let is_damaged = self.shell(machine, "has_damaged_block").result().is_ok();
            require(!is_damaged, || format!("the image on m{machine} is still damaged"))
        })
    }
}
