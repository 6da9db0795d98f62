//! A server's requests in progress: they are served locally, forwarded to the leader, or wait for the store.

use std::collections::BTreeMap;

use skiff_api::{Kind, Object};
use skiff_engine::write::Decision;
use skiff_engine::{Outcome, Stamp, Stamper, State, Write};
use skiff_store::ProposeError;
use skiff_store::member::{Member, Ticket, WriteTicket};
use skiff_store::watch::Interest;

use super::decide::decide;
use super::index_of;
use crate::context::Context;
use crate::message::{Call, CallError, CallOutput, Message, Peer, Request};
use crate::mutation::Mutation;
use crate::time::Time;

/// Maximum attempts at a write that conflicts with another, as in the real API.
const TRIES: u32 = 16;
/// A forwarded request is forgotten after this time, because its client has timed out by then.
const FORWARD_TIMEOUT_SECONDS: u64 = 60;

/// The pending requests of one server.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    writes: BTreeMap<u64, PendingWrite>,
    /// Requests that wait for the allocation lock, with the number of their attempt.
    blocked: Vec<(Peer, Request, u32)>,
    refusals: BTreeMap<u64, PendingRejection>,
    reads: BTreeMap<u64, PendingRead>,
    /// The client and start time of each forwarded request, for relaying the leader's response.
    forwarded: BTreeMap<u64, (Peer, Time)>,
}

#[derive(Debug)]
struct PendingWrite {
    from: Peer,
    request: Request,
    ticket: WriteTicket,
    tries: u32,
    holds_lock: bool,
}

/// A write that was rejected based on the local state. The rejection is sent only after leadership is confirmed.
#[derive(Debug)]
struct PendingRejection {
    from: Peer,
    answer: Result<CallOutput, CallError>,
    term: u64,
    ticket: Ticket<u64>,
}

#[derive(Debug)]
struct PendingRead {
    from: Peer,
    call: Call,
    ticket: Ticket<u64>,
    /// The read index that must be applied first, once it is known.
    index: Option<u64>,
}

/// The parts of a server that request handling needs.
pub(super) struct RequestEnv<'a> {
    pub(super) index: usize,
    pub(super) member: &'a Member,
    /// The server's wall clock.
    pub(super) wall: skiff_api::Millis,
}

impl PendingRequests {
    /// Handles any request other than a watch.
    pub(super) fn handle(
        &mut self,
        context: &mut Context,
        env: &RequestEnv<'_>,
        from: Peer,
        request: Request,
    ) {
        let id = request.id;
        if request.call.is_write() {
            if env.member.is_leader() {
                self.write(context, env, (from, request), 1);
            } else {
                self.forward(context, env, from, request);
            }
            return;
        }
        if context.has_mutation(Mutation::StaleRead) {
            let answer = read(&request.call, &env.member.state());
            context.reply(env.index, from, id, answer);
            return;
        }
        let reading =
            PendingRead { from, call: request.call, ticket: env.member.read_index(), index: None };
        self.reads.insert(id, reading);
    }

    fn forward(
        &mut self,
        context: &mut Context,
        env: &RequestEnv<'_>,
        from: Peer,
        mut request: Request,
    ) {
        let status = env.member.status();
        let leader = status.leader.filter(|leader| *leader != status.member);
        let Some(leader) = leader.filter(|_| !request.forwarded) else {
            return context.reply(env.index, from, request.id, Err(CallError::Unavailable(503)));
        };
        let leader = index_of(leader, context.options.servers);
        request.forwarded = true;
        self.forwarded.insert(request.id, (from, context.now));
        let message = Message::Request(Box::new(request));
        context.send(Peer::Server(env.index), Peer::Server(leader), message);
    }

    /// Relays the leader's response to the client.
    pub(super) fn relay_response(
        &mut self,
        context: &mut Context,
        index: usize,
        id: u64,
        answer: Result<CallOutput, CallError>,
    ) {
        if let Some((from, _)) = self.forwarded.remove(&id) {
            context.reply(index, from, id, answer);
        }
    }

    /// The client and id of each pending request.
    pub(super) fn waiting(&self) -> Vec<(Peer, u64)> {
        let writes = self.writes.iter().map(|(id, write)| (write.from, *id));
        let refusals = self.refusals.iter().map(|(id, rejection)| (rejection.from, *id));
        let reads = self.reads.iter().map(|(id, read)| (read.from, *id));
        let forwarded = self.forwarded.iter().map(|(id, (from, _))| (*from, *id));
        let own = writes.chain(refusals).chain(reads);
        let blocked = self.blocked.iter().map(|(from, request, _)| (*from, request.id));
        own.chain(blocked).chain(forwarded).collect()
    }

    fn write(
        &mut self,
        context: &mut Context,
        env: &RequestEnv<'_>,
        (from, request): (Peer, Request),
        tries: u32,
    ) {
        let id = request.id;
        let mut stamper = Stamper::new(env.wall, context.rng.draw());
        let state = env.member.state();
        let decided = decide(&request.call, &state, Stamp::draw(&mut stamper));
        let (write, holds_lock) = match decided {
            Ok((_, true)) if self.is_locked(context) => {
                return self.blocked.push((from, request, tries));
            }
            Ok((Decision { write: Some(write), .. }, needs_lock)) => {
                (mutated(context, write), needs_lock)
            }
            Ok((Decision { object, .. }, _)) => {
                context.reply(env.index, from, id, Ok(answer(object)));
                return;
            }
            Err(status) if context.has_mutation(Mutation::RefuseUnsure) => {
                context.reply(env.index, from, id, Err(CallError::Rejected(status.code)));
                return;
            }
            Err(status) => {
                let refusing = PendingRejection {
                    from,
                    answer: Err(CallError::Rejected(status.code)),
                    term: env.member.status().term,
                    ticket: env.member.read_index(),
                };
                self.refusals.insert(id, refusing);
                return;
            }
        };
        let hasty = context.has_mutation(Mutation::AcknowledgeBeforeCommit);
        let early = hasty.then(|| guess(&write, &state)).flatten();
        match env.member.propose(vec![write], env.wall) {
            Ok(ticket) => {
                if let Some(early) = early {
                    context.reply(env.index, from, id, Ok(early));
                    return;
                }
                let writing = PendingWrite { from, request, ticket, tries, holds_lock };
                self.writes.insert(id, writing);
            }
            Err(error) => {
                let refusal = refusal(context, &error);
                context.reply(env.index, from, id, Err(refusal));
            }
        }
    }

    /// Responds to all requests that are ready. Returns whether any write or read completed.
    pub(super) fn poll(&mut self, context: &mut Context, env: &RequestEnv<'_>) -> bool {
        let written = self.poll_writes(context, env);
        let read = self.poll_reads(context, env);
        self.poll_refusals(context, env);
        let now = context.now;
        self.forwarded
            .retain(|_, (_, since)| now.since(*since).as_secs() < FORWARD_TIMEOUT_SECONDS);
        written || read
    }

    /// Whether a write that allocates addresses or quota is in flight.
    fn is_locked(&self, context: &Context) -> bool {
        !context.has_mutation(Mutation::AllocateUnguarded)
            && self.writes.values().any(|write| write.holds_lock)
    }

    fn poll_writes(&mut self, context: &mut Context, env: &RequestEnv<'_>) -> bool {
        let mut decided = Vec::new();
        for (id, writing) in &mut self.writes {
            if let Some(outcome) = writing.ticket.poll() {
                decided.push((*id, outcome));
            }
        }
        let any = !decided.is_empty();
        for (id, outcome) in decided {
            let Some(writing) = self.writes.remove(&id) else {
                continue;
            };
            let answer = match outcome.map(|outcomes| outcomes.into_iter().next()) {
                Ok(Some(Outcome::Done(object))) => Ok(answer(object)),
                Ok(_)
                    if writing.tries < TRIES
                        && !matches!(writing.request.call, Call::Create(..)) =>
                {
                    let again = (writing.from, writing.request);
                    self.write(context, env, again, writing.tries + 1);
                    continue;
                }
                Ok(_) => Err(CallError::Rejected(409)),
                Err(error) => Err(refusal(context, &error)),
            };
            context.reply(env.index, writing.from, id, answer);
        }
        if any {
            for (from, request, tries) in std::mem::take(&mut self.blocked) {
                self.write(context, env, (from, request), tries);
            }
        }
        any
    }

    fn poll_refusals(&mut self, context: &mut Context, env: &RequestEnv<'_>) {
        let leads = env.member.is_leader();
        let term = env.member.status().term;
        self.refusals.retain(|id, refusing| {
            let Some(confirmed) = refusing.ticket.poll() else {
                return true;
            };
            let sure = confirmed.is_some() && leads && refusing.term == term;
            let answer =
                if sure { refusing.answer.clone() } else { Err(CallError::Unavailable(503)) };
            context.reply(env.index, refusing.from, *id, answer);
            false
        });
    }

    fn poll_reads(&mut self, context: &mut Context, env: &RequestEnv<'_>) -> bool {
        let applied = env.member.status().applied;
        let before = self.reads.len();
        self.reads.retain(|id, reading| {
            let confirmed = match reading.index {
                Some(index) => Some(Some(index)),
                None => reading.ticket.poll(),
            };
            reading.index = confirmed.flatten();
            let answer = match confirmed {
                Some(None) => Err(CallError::Unavailable(503)),
                Some(Some(index)) if index <= applied => read(&reading.call, &env.member.state()),
                Some(Some(_)) | None => return true,
            };
            context.reply(env.index, reading.from, *id, answer);
            false
        });
        self.reads.len() < before
    }
}

/// Injects the `EvictUnguarded` or `AllocateUnguarded` bug, if enabled: drops the disruption budget or quota update
/// from a write.
fn mutated(context: &Context, write: Write) -> Write {
    let is_unguarded = context.has_mutation(if write.key().kind == Kind::Service {
        Mutation::AllocateUnguarded
    } else {
        Mutation::EvictUnguarded
    });
    if !is_unguarded {
        return write;
    }
    let first = write.parts().next().cloned();
    first.unwrap_or(write)
}

fn answer(object: Object) -> CallOutput {
    CallOutput { revision: object.revision(), objects: vec![object] }
}

/// Predicts the response to a write, assuming that no other write comes first.
fn guess(write: &Write, state: &State) -> Option<CallOutput> {
    let mut after = state.clone();
    let command =
        skiff_engine::Command { term: 0, at: skiff_api::Millis(0), writes: vec![write.clone()] };
    match after.apply(&command).outcomes.into_iter().next()? {
        Outcome::Done(object) => Some(answer(object)),
        Outcome::Conflict { .. } => None,
    }
}

fn refusal(context: &Context, error: &ProposeError) -> CallError {
    match error {
        ProposeError::NotLeader { .. } | ProposeError::TooNew { .. } => CallError::Unavailable(503),
        ProposeError::Overloaded => CallError::Unavailable(429),
        ProposeError::DiskFull => CallError::Unavailable(507),
        ProposeError::TooLarge { .. } => CallError::Rejected(413),
        ProposeError::LeadershipLost | ProposeError::Stopped => {
            if context.has_mutation(Mutation::CallUnknownFailed) {
                CallError::Unavailable(503)
            } else {
                CallError::Unknown
            }
        }
    }
}

/// Serves a get or list from a state.
fn read(call: &Call, state: &State) -> Result<CallOutput, CallError> {
    let objects = match call {
        Call::Get(key) => state.get(key).cloned().into_iter().collect(),
        Call::List(interest) => list(interest, state),
        Call::Create(..)
        | Call::Update(..)
        | Call::Patch { .. }
        | Call::Delete { .. }
        | Call::Evict(_)
        | Call::Watch(..) => return Err(CallError::Rejected(400)),
    };
    Ok(CallOutput { objects, revision: state.revision() })
}

fn list(interest: &Interest, state: &State) -> Vec<Object> {
    match interest {
        Interest::All => state.objects().cloned().collect(),
        Interest::Kind(kind) => state.list(*kind, None).cloned().collect(),
        Interest::Namespace(kind, namespace) => {
            state.list(*kind, Some(namespace)).cloned().collect()
        }
        Interest::Object(key) => state.get(key).cloned().into_iter().collect(),
        Interest::Node(node) => state.pods_on(node).cloned().collect(),
    }
}
