//! A simulated client. It runs one operation at a time on a few keys and records each request and response in the
//! history. It also changes a Deployment occasionally and keeps a watch open.

use std::collections::BTreeMap;

use skiff_api::{Kind, Revision};
use skiff_store::watch::Interest;

use crate::context::Context;
use crate::event::{ClientTask, Event};
use crate::history::{KeyOperation, Operation, Outcome};
use crate::message::{Call, CallError, CallOutput, Message, Peer};
use crate::options::Workload;
use crate::time::millis;
use crate::watcher::{WatchUpdate, Watcher};
use crate::workload::{self, stack, volume};

/// Request timeout in milliseconds.
const TIMEOUT_MILLIS: u64 = 6000;

/// A simulated API client.
#[derive(Debug)]
pub struct Client {
    index: usize,
    server: usize,
    waiting: Option<Waiting>,
    /// The last seen value and revision of each key.
    known: BTreeMap<String, (u64, u64)>,
    written: u64,
    /// Calls that must succeed before random operations start. A stack: the last one runs first.
    required_calls: Vec<Call>,
    /// Calls to make once the faults have ended.
    final_calls: Vec<Call>,
    pub(crate) follow: Watcher,
}

#[derive(Debug)]
struct Waiting {
    id: u64,
    /// Index of the operation in the history, if it is checked for linearizability.
    operation: Option<usize>,
    /// The call, if it must be retried until it succeeds.
    again: Option<Call>,
}

impl Client {
    /// Creates a client that has not seen any key yet.
    pub(crate) fn new(context: &mut Context, index: usize) -> Self {
        let server = context.rng.index(context.options.servers);
        let interest = match index % 4 {
            0 => Interest::Kind(Kind::ConfigMap),
            1 => Interest::Kind(Kind::Pod),
            2 => Interest::Namespace(Kind::Deployment, workload::NAMESPACE.into()),
            _ => Interest::All,
        };
        let (required_calls, final_calls) = match (index, context.options.workload) {
            (0, _) => (workload::setup_calls(), Vec::new()),
            (1, Workload::Stack) => (stack::setup_calls(), stack::teardown_calls()),
            (1, Workload::Volume) => (
                volume::setup_calls(context.options.seed),
                vec![volume::scale(context.options.seed, 1)],
            ),
            _ => Default::default(),
        };
        Self {
            index,
            server,
            waiting: None,
            known: BTreeMap::new(),
            written: 0,
            required_calls,
            final_calls,
            follow: Watcher::new(Peer::Client(index), interest, server),
        }
    }

    /// Whether all required calls have succeeded and no request is pending.
    pub(crate) const fn is_done(&self) -> bool {
        self.waiting.is_none() && self.required_calls.is_empty() && self.final_calls.is_empty()
    }

    /// Runs a scheduled task.
    pub(crate) fn run(&mut self, context: &mut Context, turn: ClientTask) {
        match turn {
            ClientTask::Next if self.waiting.is_none() => self.next(context),
            ClientTask::TimeOut(id) if self.awaits(id) => {
                self.on_response(context, Err(CallError::Unknown));
            }
            ClientTask::Next | ClientTask::TimeOut(_) => {}
            ClientTask::Follow => self.follow.begin(context),
        }
    }

    /// Handles a message from the network.
    pub(crate) fn receive(&mut self, context: &mut Context, message: Message) {
        if let Message::Watch { id, item } = message {
            let news = self.follow.item(context, id, item);
            return self.follow_on(context, news);
        }
        let Message::Response(response) = message else {
            return;
        };
        if self.follow.listing() == Some(response.id) {
            let news = self.follow.listed(context, response.result);
            self.follow_on(context, Some(news));
        } else if self.awaits(response.id) {
            self.on_response(context, response.result);
        }
    }

    /// Handles the failure of the connection for a watch or request.
    pub(crate) fn broken(&mut self, context: &mut Context, id: u64) {
        if self.follow.id() == Some(id) {
            let news = self.follow.lost(context);
            self.follow_on(context, Some(news));
        } else if self.awaits(id) {
            self.on_response(context, Err(CallError::Unknown));
        }
    }

    /// Makes the client send these calls, in order.
    #[cfg(test)]
    pub(crate) fn require(&mut self, context: &mut Context, calls: Vec<Call>) {
        self.required_calls.extend(calls.into_iter().rev());
        context.after(millis(1), self.event(ClientTask::Next));
    }

    fn awaits(&self, id: u64) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| waiting.id == id)
    }

    fn follow_on(&self, context: &mut Context, news: Option<WatchUpdate>) {
        if matches!(news, Some(WatchUpdate::Lost)) {
            let delay = context.some_millis(100, 1500);
            context.after(delay, self.event(ClientTask::Follow));
        }
    }

    const fn event(&self, turn: ClientTask) -> Event {
        Event::Client { client: self.index, task: turn }
    }

    fn next(&mut self, context: &mut Context) {
        if context.rng.per_mille(150) {
            self.server = context.rng.index(context.options.servers);
        }
        if context.calm && self.required_calls.is_empty() {
            self.required_calls = std::mem::take(&mut self.final_calls);
        }
        if let Some(call) = self.required_calls.last().cloned() {
            self.send_request(context, call.clone(), None, Some(call));
            return;
        }
        if context.calm {
            return;
        }
        if context.rng.per_mille(200) {
            let is_stack = context.options.workload == Workload::Stack;
            let call = if is_stack && context.rng.per_mille(850) {
                stack::some_call(&mut context.rng, &context.checker.objects)
            } else if context.options.workload == Workload::Volume {
                volume::some_call(
                    context.options.seed,
                    context.now,
                    &mut context.rng,
                    &context.checker.objects,
                )
            } else {
                workload::some_deployment(&mut context.rng)
            };
            self.send_request(context, call, None, None);
            return;
        }
        let key = workload::some_register(&mut context.rng);
        let act = self.choose(context, &key);
        let at = self.known.get(&key).map(|(_, revision)| *revision);
        let call = workload::call(&key, act, at);
        let operation = context.checker.history.len();
        context.checker.history.push(Operation {
            client: self.index,
            key,
            act,
            invoked: context.now,
            returned: None,
            outcome: Outcome::Unknown,
        });
        self.send_request(context, call, Some(operation), None);
    }

    fn choose(&mut self, context: &mut Context, key: &str) -> KeyOperation {
        let known = self.known.get(key).map(|(value, _)| *value);
        let mut fresh = || {
            self.written += 1;
            self.written * 100 + self.index as u64
        };
        match (context.rng.below(10), known) {
            (0 | 1, None) => KeyOperation::Create(fresh()),
            (0 | 1, Some(from)) => KeyOperation::Swap { from, to: fresh() },
            (2 | 3, _) => KeyOperation::Put(fresh()),
            (4, _) => KeyOperation::Delete,
            (5, _) => KeyOperation::Create(fresh()),
            _ => KeyOperation::Read,
        }
    }

    fn send_request(
        &mut self,
        context: &mut Context,
        call: Call,
        operation: Option<usize>,
        again: Option<Call>,
    ) {
        let id = context.request(Peer::Client(self.index), self.server, call);
        self.waiting = Some(Waiting { id, operation, again });
        context.after(millis(TIMEOUT_MILLIS), self.event(ClientTask::TimeOut(id)));
    }

    fn on_response(&mut self, context: &mut Context, answer: Result<CallOutput, CallError>) {
        let Some(waiting) = self.waiting.take() else {
            return;
        };
        if answer.is_err() {
            self.server = (self.server + 1) % context.options.servers.max(1);
        }
        if waiting.again.is_some() && matches!(answer, Ok(_) | Err(CallError::Rejected(409))) {
            self.required_calls.pop();
        }
        if let Some(index) = waiting.operation {
            self.record_outcome(context, index, &answer);
        }
        let delay = match answer {
            Ok(_) => context.some_millis(5, 300),
            Err(_) => context.some_millis(50, 600),
        };
        context.after(delay, self.event(ClientTask::Next));
    }

    fn record_outcome(
        &mut self,
        context: &mut Context,
        index: usize,
        answer: &Result<CallOutput, CallError>,
    ) {
        let now = context.now;
        let Some(operation) = context.checker.history.get_mut(index) else {
            return;
        };
        match answer {
            Ok(answer) => {
                let object = answer.objects.first();
                let found = object.map(workload::value_of);
                let Revision(revision) =
                    object.map_or(answer.revision, skiff_api::Object::revision);
                operation.outcome = Outcome::Ok { found, revision };
                operation.returned = Some(now);
                match found.filter(|_| operation.act != KeyOperation::Delete) {
                    Some(value) => self.known.insert(operation.key.clone(), (value, revision)),
                    None => self.known.remove(&operation.key),
                };
            }
            Err(CallError::Rejected(_) | CallError::Unavailable(_)) => {
                operation.outcome = Outcome::Failed;
                operation.returned = Some(now);
                self.known.remove(&operation.key);
            }
            Err(CallError::Unknown) => {
                self.known.remove(&operation.key);
            }
        }
        let Operation { key, act, outcome, .. } = operation.clone();
        context.log(format_args!("c{} {act:?} {key} -> {outcome:?}", self.index + 1));
    }
}
