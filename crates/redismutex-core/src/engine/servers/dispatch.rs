//! One request to all servers that vote on it.

use crate::engine::failover::restore_claim::RestoreClaim;
use crate::engine::quorum::same_server::{Voter, find_duplicate};
use crate::engine::sync::lock;
use crate::engine::transport::exchange::Exchange;
use crate::engine::transport::route::Route;
use crate::engine::{Background, Env, Lane};
use crate::machine::{Doubt, PendingRelease, Response};
use crate::protocol::{Command, Fault, Request};
use crate::quorum::Ballot;
use crate::{ConnectionId, Instant};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

/// If a majority has answered and its votes are split, the other servers get twice the time that
/// this took, and at least this.
const MIN_SPLIT_VOTE_TIMEOUT: Duration = Duration::from_millis(10);

/// One request to all servers that vote on it.
#[allow(
    clippy::large_enum_variant,
    reason = "one server is the common case, and a box would cost it an allocation"
)]
pub enum Dispatch<E: Env> {
    /// One server decides.
    One(Exchange<E>),
    /// Several vote.
    Votes(Box<Votes<E>>),
}

/// The watchdog checks a release that no caller waits for after this time.
const RELEASE_CHECK_DELAY: Duration = Duration::from_millis(200);

/// A request that was sent and that nobody waits for. Where it is a release, it is tried again
/// until it is done.
pub(crate) struct Detached<E: Env> {
    pub(crate) ask: Dispatch<E>,
    pub(crate) release: Option<(u64, PendingRelease)>,
}

/// Requests that nobody waits for: the watchdog takes them over.
pub(crate) struct Handover<E: Env> {
    pub(super) background: Arc<Background>,
    pub(super) detached: Mutex<Vec<Detached<E>>>,
}

impl<E: Env> Handover<E> {
    /// Sent at `now`; most are answered before anybody has to look.
    pub(crate) fn push(&self, detached: Detached<E>, now: Instant) {
        lock(&self.detached).push(detached);
        self.background.look_at(now + RELEASE_CHECK_DELAY);
    }
}

/// The votes of several servers.
pub struct Votes<E: Env> {
    votes: Vec<Exchange<E>>,
    /// The servers that have answered. `None`: their number does not matter.
    voted: Option<Vec<Voter<E>>>,
    ballot: Ballot,
    /// Those that were written, and whose reply is no longer waited for.
    unanswered: Vec<Exchange<E>>,
    /// Whether one of those that were answered was written.
    was_written: bool,
    begun: Instant,
    handover: Arc<Handover<E>>,
    env: E,
    /// When the servers that have not answered are given up.
    last_call: Option<E::Sleep>,
}

impl<E: Env> Dispatch<E> {
    pub(crate) fn new(
        voters: &[Route<E>],
        handover: &Arc<Handover<E>>,
        lane: Lane,
        request: Request,
        until: Instant,
        now: Instant,
    ) -> Self {
        if let [route] = voters {
            return Self::One(Exchange::new(route, lane, request, now, until));
        }
        let ballot = Ballot::new(&request, voters.len(), now);
        let vote = |(number, route)| {
            Exchange::new(route, lane, request.clone(), now, until).of_voter(number)
        };
        // A server that is reached under two names executes one release only.
        let voted = (!matches!(request.command, Command::Release { .. })).then(Vec::new);
        let votes = voters.iter().enumerate().map(vote).collect();
        let (handover, env) = (handover.clone(), voters[0].env().clone());
        Self::Votes(Box::new(Votes {
            votes,
            voted,
            ballot,
            unanswered: Vec::new(),
            was_written: false,
            begun: now,
            handover,
            env,
            last_call: None,
        }))
    }

    /// The request is for a holder whose lock a server may have forgotten: it may be restored.
    #[must_use]
    pub(crate) fn made_for(mut self, holder: Option<RestoreClaim>) -> Self {
        let Some(holder) = holder else { return self };
        match &mut self {
            Self::One(exchange) => exchange.show(holder),
            Self::Votes(several) => {
                several.votes.iter_mut().for_each(|vote| vote.show(holder.clone()));
            }
        }
        self
    }

    /// Whether something was written whose reply is missing, and where.
    pub fn doubt(&self) -> Doubt {
        let of = |exchange: &Exchange<E>| exchange.written_on().map_or(Doubt::None, Doubt::On);
        match self {
            Self::One(exchange) => of(exchange),
            Self::Votes(several) => several.written().map(of).fold(Doubt::None, Doubt::and),
        }
    }

    /// Whether anything may have reached a server.
    pub(crate) fn was_written(&self) -> bool {
        match self {
            Self::One(exchange) => exchange.written_on().is_some(),
            Self::Votes(several) => {
                several.was_written || several.written().any(|it| it.written_on().is_some())
            }
        }
    }

    /// The one connection that is to bring the next reply, and since when.
    pub(crate) fn awaits(&self) -> Option<(ConnectionId, Instant)> {
        match self {
            Self::One(exchange) => exchange.awaits(),
            Self::Votes(_) => None,
        }
    }

    /// When the request was written, and to which connection unless it went to several servers.
    pub fn written(&self) -> Option<(Instant, Option<ConnectionId>)> {
        let of = |exchange: &Exchange<E>| Some((exchange.sent(), Some(exchange.written_on()?)));
        match self {
            Self::One(exchange) => of(exchange),
            Self::Votes(several) => {
                several.written().filter_map(of).map(|(sent, _)| (sent, None)).min()
            }
        }
    }

    /// The result when the wait ends early.
    pub(crate) fn given_up(&self, now: Instant) -> Response {
        match self {
            Self::One(exchange) => exchange.timed_out(),
            Self::Votes(several) => {
                let fault = Fault::unknown("too few servers replied in time");
                let sent = several.votes.iter().map(Exchange::sent).min();
                Response::fault(sent.unwrap_or(now), now, None, fault)
            }
        }
    }

    /// Closes each connection that has been silent for `patience` since this was written.
    pub(crate) fn suspect(&self, patience: Duration) {
        match self {
            Self::One(exchange) => exchange.suspect(patience),
            Self::Votes(several) => several.votes.iter().for_each(|it| it.suspect(patience)),
        }
    }
}

impl<E: Env> Votes<E> {
    /// A server that is reached in two ways has one vote.
    fn counted_once(&mut self, vote: &Exchange<E>, answered: Response) -> Response {
        // If one name does not answer, the other one may still vote.
        let Some(voted) = self.voted.as_mut().filter(|_| answered.reply.is_ok()) else {
            return answered;
        };
        voted.extend(vote.answered_by());
        match find_duplicate(voted) {
            Some(fault) => {
                voted.pop();
                Response { reply: Err(fault), ..answered }
            }
            None => answered,
        }
    }

    /// All that may have been written and were not answered.
    fn written(&self) -> impl Iterator<Item = &Exchange<E>> {
        self.votes.iter().chain(&self.unanswered)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Response> {
        let (mut decided, mut index) = (None, 0);
        // All are polled, even after the decision, so that every server gets the request.
        while index < self.votes.len() {
            match Pin::new(&mut self.votes[index]).poll(cx) {
                Poll::Pending => index += 1,
                Poll::Ready(answered) => {
                    let vote = self.votes.remove(index);
                    self.was_written |= vote.written_on().is_some();
                    let may_come_late = answered.reply.as_ref().is_err_and(Fault::may_have_run);
                    if decided.is_none() {
                        let answered = self.counted_once(&vote, answered);
                        decided = self.ballot.count(answered);
                    }
                    if may_come_late {
                        self.unanswered.push(vote);
                    }
                }
            }
        }
        if decided.is_none() && self.ballot.is_split() {
            let now = self.env.now();
            let until = now + (self.begun.until(now) * 2).max(MIN_SPLIT_VOTE_TIMEOUT);
            let last_call = self.last_call.get_or_insert_with(|| self.env.sleep_until(until));
            decided = Pin::new(last_call).poll(cx).is_ready().then(|| self.ballot.close());
        }
        let Some(decided) = decided else { return Poll::Pending };
        // The other requests go on, so that as many servers as possible have the lock.
        for mut rest in std::mem::take(&mut self.votes) {
            self.was_written |= rest.written_on().is_some();
            rest.outvoted();
            self.handover.push(Detached { ask: Dispatch::One(rest), release: None }, self.begun);
        }
        if decided.reply.is_ok() {
            self.unanswered.drain(..).for_each(|mut late| late.outvoted());
        }
        Poll::Ready(decided)
    }
}

impl<E: Env> Future for Dispatch<E> {
    type Output = Response;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        match self.get_mut() {
            Self::One(exchange) => Pin::new(exchange).poll(cx),
            Self::Votes(several) => several.poll(cx),
        }
    }
}
