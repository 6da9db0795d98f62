//! Decides when a node probes for one floating address, renews it, announces it and gives it up. Pure: times are
//! arguments, on the clock of the agent's heartbeats.
//!
//! Two rules keep an address on one machine of a network. A node takes it only after several ARP probes in a row went
//! unanswered. A node gives it up as soon as another machine uses it, or claims it with the leader's authority.

use std::time::Duration;

use skiff_api::address::Assignment;

use super::arp::{Heard, Message};

/// How long the kernel keeps an address that is not renewed. The leader moves a silent node's addresses after the same
/// time.
pub(super) const LIFETIME: Duration = Duration::from_secs(3);
/// Interval between renewals.
const RENEW_INTERVAL: Duration = Duration::from_millis(400);
/// After this long without a renewal, the kernel may have removed the address and another node may have taken it.
const LAPSED_AFTER: Duration = Duration::from_millis(2800);
/// An assignment carries the leader's authority for this long after the heartbeat that it quotes.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);
/// The number of unanswered probes after which an address counts as free.
const PROBES: u8 = 3;
/// Time allowed for the answer to a probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(90);
/// An address that is still answered after this long does not belong to a dead agent. It is reported, and probed less
/// often.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);
const BLOCKED_INTERVAL: Duration = Duration::from_secs(1);
/// A new holder announces the address with every renewal for this long, in case a packet is lost.
const ANNOUNCE_BURST: Duration = Duration::from_secs(2);
/// Interval between later announcements, which correct the neighbours after a partition.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);

/// Until when an assignment carries the leader's authority.
pub(super) fn confirmed_until(assignment: &Assignment) -> Duration {
    Duration::from_millis(assignment.sent_millis).saturating_add(CONFIRMED_FOR)
}

/// Whether to follow an assignment. One that waited in a socket, as while the agent was frozen, may be outdated.
pub(super) fn is_current(assignment: &Assignment, latest: &Assignment, now: Duration) -> bool {
    let order = |assignment: &Assignment| (assignment.sent_millis, assignment.revision);
    Duration::from_millis(assignment.sent_millis) <= now
        && now < confirmed_until(assignment)
        && order(assignment) >= order(latest)
}

/// What to do for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Add the address, or renew its lifetime.
    Hold,
    Remove,
    Send(Message),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Probing { unanswered: u8 },
    Held { renewed: Duration, announced: Duration },
}

/// One address that the node holds, or tries to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tenure {
    phase: Phase,
    /// When the phase began.
    since: Duration,
    /// When the next step is due.
    due: Duration,
    pub(super) confirmed_until: Duration,
}

impl Tenure {
    /// An address that was just assigned.
    pub(super) const fn probing(now: Duration) -> Self {
        Self {
            phase: Phase::Probing { unanswered: 0 },
            since: now,
            due: now,
            confirmed_until: Duration::ZERO,
        }
    }

    /// An address that needs no probes: the kernel has it already, or the network has no ARP.
    pub(super) const fn held(now: Duration) -> Self {
        Self {
            phase: Phase::Held { renewed: now, announced: Duration::ZERO },
            ..Self::probing(now)
        }
    }

    pub(super) fn is_confirmed(&self, now: Duration) -> bool {
        now < self.confirmed_until
    }

    /// Whether the kernel has the address for certain.
    pub(super) fn is_held(&self, now: Duration) -> bool {
        matches!(self.phase, Phase::Held { renewed, .. } if now < renewed + LAPSED_AFTER)
    }

    /// Whether another machine has answered the probes for a long time.
    pub(super) fn is_blocked(&self, now: Duration) -> bool {
        matches!(self.phase, Phase::Probing { .. }) && now >= self.since + BLOCKED_AFTER
    }

    /// Handles an ARP packet from another machine, and returns whether the tenure continues. If the leader still wants
    /// this node to hold the address, its next assignment starts a new one.
    pub(super) fn hear(&mut self, heard: Heard, now: Duration) -> bool {
        let is_waiting = matches!(self.phase, Phase::Probing { .. }) && self.is_confirmed(now);
        if heard == Heard::Claimed || !is_waiting {
            return false;
        }
        self.phase = Phase::Probing { unanswered: 0 };
        if self.is_blocked(now) {
            self.due = now + BLOCKED_INTERVAL;
        }
        true
    }

    /// The actions that are due.
    pub(super) fn step(&mut self, now: Duration) -> Vec<Action> {
        if now < self.due {
            return Vec::new();
        }
        let is_confirmed = self.is_confirmed(now);
        match self.phase {
            Phase::Probing { unanswered } if unanswered < PROBES => {
                self.phase = Phase::Probing { unanswered: unanswered + 1 };
                self.due = now + PROBE_INTERVAL;
                let message = if is_confirmed { Message::Claim } else { Message::Probe };
                vec![Action::Send(message)]
            }
            // The probes prove nothing if the agent was frozen since.
            Phase::Probing { .. } if now >= self.due + RENEW_INTERVAL => self.probe_again(now),
            Phase::Probing { .. } => {
                self.since = now;
                self.renew(now, now, Some(Message::Announcement))
            }
            Phase::Held { .. } if !self.is_held(now) => self.probe_again(now),
            // Without the leader's word the address may have moved. Ask, and do not draw its traffic.
            Phase::Held { announced, .. } if !is_confirmed => {
                self.renew(now, announced, Some(Message::Probe))
            }
            Phase::Held { announced, .. } => {
                if now < self.since + ANNOUNCE_BURST || now >= announced + ANNOUNCE_INTERVAL {
                    self.renew(now, now, Some(Message::Announcement))
                } else {
                    self.renew(now, announced, None)
                }
            }
        }
    }

    /// Records that an action failed. A probe that was not sent proves nothing, and an address that was not renewed
    /// will lapse, so both start over.
    pub(super) fn fail(&mut self, action: Action, now: Duration) {
        if action == Action::Hold || !self.is_held(now) {
            self.phase = Phase::Probing { unanswered: 0 };
            self.due = now + BLOCKED_INTERVAL;
        }
    }

    fn probe_again(&mut self, now: Duration) -> Vec<Action> {
        *self = Self { confirmed_until: self.confirmed_until, ..Self::probing(now) };
        vec![Action::Remove]
    }

    fn renew(
        &mut self,
        now: Duration,
        announced: Duration,
        message: Option<Message>,
    ) -> Vec<Action> {
        self.phase = Phase::Held { renewed: now, announced };
        self.due = now + RENEW_INTERVAL;
        [Action::Hold].into_iter().chain(message.map(Action::Send)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Runs a script of times, at which the tenure steps, and of packets. The leader's word lasts until 5,000 ms.
    fn run(script: &str) -> String {
        let (mut tenure, mut now, mut words) = (Tenure::probing(at(0)), at(0), Vec::new());
        tenure.confirmed_until = at(5000);
        for word in script.split(' ') {
            if let Ok(millis) = word.parse() {
                now = at(millis);
                words.extend(tenure.step(now).into_iter().map(|action| match action {
                    Action::Send(message) => format!("{message:?}"),
                    Action::Hold | Action::Remove => format!("{action:?}"),
                }));
            } else if !tenure.hear(if word == "used" { Heard::Used } else { Heard::Claimed }, now) {
                words.push("end".to_owned());
            }
        }
        words.join(" ")
    }

    #[test]
    fn an_address_is_taken_only_while_nobody_else_has_it() {
        let cases = [
            ("free", "0 100 200 300", "Claim Claim Claim Hold Announcement"),
            ("answered", "0 100 used 200 300 400", "Claim Claim Claim Claim Claim"),
            ("claimed by another", "0 claimed", "Claim end"),
            ("answered without the leader", "6000 used", "Probe end"),
            ("frozen after the probes", "0 100 200 1000 1100", "Claim Claim Claim Remove Claim"),
        ];
        for (name, script, expected) in cases {
            assert_eq!(run(script), expected, "{name}");
        }
    }

    #[test]
    fn a_held_address_is_kept_until_another_machine_has_it() {
        let cases = [
            ("renewed", "400 700 2400", "Hold Announcement Hold"),
            ("without the leader", "2900 5500", "Hold Announcement Hold Probe"),
            ("announced by another", "used", "end"),
            ("claimed by another", "claimed", "end"),
            ("frozen", "9000 9100 used", "Remove Probe end"),
        ];
        for (name, script, expected) in cases {
            let found = run(&format!("0 100 200 300 {script}"));
            assert_eq!(found, format!("Claim Claim Claim Hold Announcement {expected}"), "{name}");
        }
    }

    #[test]
    fn an_old_assignment_is_ignored() {
        let of =
            |sent_millis, revision| Assignment { sent_millis, revision, ..Assignment::default() };
        let cases = [
            ("repeated", of(9000, 7), 9500, true),
            ("after a restore from a backup", of(9400, 2), 9500, true),
            ("overtaken", of(9000, 6), 9500, false),
            ("read after a freeze", of(9400, 8), 12_400, false),
            ("from before a reboot", of(u64::MAX, 8), 9500, false),
        ];
        for (name, assignment, now, expected) in cases {
            assert_eq!(is_current(&assignment, &of(9000, 7), at(now)), expected, "{name}");
        }
    }
}
