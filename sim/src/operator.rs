//! A simulated administrator who replaces a lost server, waiting for each membership change to take effect.

use skiff_store::member::Ticket;
use skiff_store::{ChangeError, MemberChange};

use crate::context::Context;
use crate::event::Event;
use crate::server::Server;
use crate::time::millis;

/// A pending membership change.
pub(crate) type Changing = Ticket<Result<(), ChangeError>>;

/// Range of milliseconds between the operator's checks.
const POLL_MILLIS: (u64, u64) = (100, 700);

/// The simulated administrator, with the replacement in progress, if any.
#[derive(Debug, Default)]
pub struct Operator(Option<Replacement>);

/// A server that is being replaced.
#[derive(Debug)]
struct Replacement {
    server: usize,
    lost: u64,
    new: u64,
    /// The pending change, with the index and incarnation of the server that it was sent to.
    pending: Option<(usize, u64, Changing)>,
}

impl Operator {
    /// Whether no replacement is in progress.
    pub(crate) const fn is_done(&self) -> bool {
        self.0.is_none()
    }

    /// Starts replacing a server. Only one at a time, because losing two of three servers would lose the quorum.
    pub(crate) fn replace(&mut self, context: &mut Context, index: usize, server: &mut Server) {
        if self.0.is_none() && context.options.servers >= 3 {
            self.begin(context, index, server);
        }
    }

    /// Gives a server an empty disk, and has it join under a new id.
    pub(crate) fn begin(&mut self, context: &mut Context, index: usize, server: &mut Server) {
        let (lost, new) = server.replace_machine(context);
        context.log(format_args!("member {lost} is lost and will be replaced by {new}"));
        self.0 = Some(Replacement { server: index, lost, new, pending: None });
        self.schedule_check(context);
    }

    fn schedule_check(&self, context: &mut Context) {
        let delay = context.some_millis(POLL_MILLIS.0, POLL_MILLIS.1);
        context.after(delay, Event::Operator);
    }

    /// Takes the next step of the server replacement, once the previous membership change has taken effect.
    pub(crate) fn step(&mut self, context: &mut Context, servers: &mut [Server]) {
        let Some(replacement) = &mut self.0 else {
            return;
        };
        if replacement.step(context, servers) {
            context.log(format_args!("member {} has joined", replacement.new));
            self.0 = None;
        } else {
            self.schedule_check(context);
        }
    }
}

impl Replacement {
    /// Advances the replacement and returns whether it is complete.
    fn step(&mut self, context: &mut Context, servers: &mut [Server]) -> bool {
        let leads = |server: &Server| {
            let answers = !server.is_paused();
            answers && server.member().is_some_and(|member| member.is_leader())
        };
        let Some(leader) = servers.iter().position(leads) else {
            return false;
        };
        let Some(member) = servers.get(leader).and_then(Server::member) else {
            return false;
        };
        let group = member.state_at().mark.conf_state;
        let (votes, learns) = (|id| group.voters.contains(&id), |id| group.learners.contains(&id));
        // Wait for joint consensus to end: until then, the group still needs the outgoing voters.
        if !group.voters_outgoing.is_empty() {
            return false;
        }
        let next = if votes(self.lost) {
            MemberChange::Remove(self.lost)
        } else if votes(self.new) || learns(self.new) {
            // The leader decides about its vote.
            context.after(millis(1), Event::StartServer(self.server));
            return votes(self.new) || servers.len() == 2;
        } else {
            MemberChange::AddLearner(self.new)
        };
        self.request_change(context, (leader, servers), next);
        false
    }

    /// Requests a change from the leader, unless a request to that leader is still pending.
    fn request_change(
        &mut self,
        context: &mut Context,
        (leader, servers): (usize, &mut [Server]),
        change: MemberChange,
    ) {
        if let Some((server, incarnation, ticket)) = &mut self.pending {
            let same =
                servers.get(*server).is_some_and(|server| server.is_incarnation(*incarnation));
            if same && *server == leader && ticket.poll().is_none() {
                return;
            }
        }
        let Some(server) = servers.get_mut(leader) else {
            return;
        };
        context.log(format_args!("operator asks s{} for {change:?}", leader + 1));
        self.pending = server
            .change_members(context, change)
            .map(|(incarnation, ticket)| (leader, incarnation, ticket));
    }
}
