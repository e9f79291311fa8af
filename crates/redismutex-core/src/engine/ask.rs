//! One request to all servers that vote on it.

use super::duplicate::{Voter, find_duplicate};
use super::exchange::Exchange;
use super::holder::Holder;
use super::route::Route;
use super::servers::{Detached, Handover};
use super::{Env, Lane};
use crate::Instant;
use crate::machine::{ANY_CONNECTION, Answered, Doubt};
use crate::protocol::{Command, Fault, Request};
use crate::quorum::Ballot;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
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
pub enum Ask<E: Env> {
    /// One server decides.
    One(Exchange<E>),
    /// Several vote.
    Several(Box<Several<E>>),
}

/// The votes of several servers.
pub struct Several<E: Env> {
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

impl<E: Env> Ask<E> {
    pub(super) fn new(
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
        Self::Several(Box::new(Several {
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
    pub(super) fn made_for(mut self, holder: Option<Holder>) -> Self {
        let Some(holder) = holder else { return self };
        match &mut self {
            Self::One(exchange) => exchange.show(holder),
            Self::Several(several) => {
                several.votes.iter_mut().for_each(|vote| vote.show(holder.clone()));
            }
        }
        self
    }

    /// Whether something was written whose reply is missing, and where.
    pub fn doubt(&self) -> Doubt {
        let of = |exchange: &Exchange<E>| match exchange.written_on() {
            0 => Doubt::None,
            connection => Doubt::On(connection),
        };
        match self {
            Self::One(exchange) => of(exchange),
            Self::Several(several) => several.written().map(of).fold(Doubt::None, Doubt::and),
        }
    }

    /// Whether anything may have reached a server.
    pub(super) fn was_written(&self) -> bool {
        match self {
            Self::One(exchange) => exchange.written_on() != 0,
            Self::Several(several) => {
                several.was_written || several.written().any(|it| it.written_on() != 0)
            }
        }
    }

    /// The one connection that is to bring the next reply, and since when.
    pub(super) fn awaits(&self) -> Option<(u64, Instant)> {
        match self {
            Self::One(exchange) => exchange.awaits(),
            Self::Several(_) => None,
        }
    }

    /// When the request was written, and to which connection; `None`: to none yet.
    pub fn written(&self) -> Option<(Instant, u64)> {
        let of = |exchange: &Exchange<E>| {
            let connection = exchange.written_on();
            (connection != 0).then(|| (exchange.sent(), connection))
        };
        match self {
            Self::One(exchange) => of(exchange),
            Self::Several(several) => {
                several.written().filter_map(of).map(|(sent, _)| (sent, ANY_CONNECTION)).min()
            }
        }
    }

    /// The result when the wait ends early.
    pub(super) fn given_up(&self, now: Instant) -> Answered {
        match self {
            Self::One(exchange) => exchange.timed_out(),
            Self::Several(several) => {
                let fault = Fault::unknown("too few servers replied in time");
                let sent = several.votes.iter().map(Exchange::sent).min();
                Answered::fault(sent.unwrap_or(now), now, 0, fault)
            }
        }
    }

    /// Closes each connection that has been silent for `patience` since this was written.
    pub(super) fn suspect(&self, patience: Duration) {
        match self {
            Self::One(exchange) => exchange.suspect(patience),
            Self::Several(several) => several.votes.iter().for_each(|it| it.suspect(patience)),
        }
    }
}

impl<E: Env> Several<E> {
    /// A server that is reached in two ways has one vote.
    fn counted_once(&mut self, vote: &Exchange<E>, answered: Answered) -> Answered {
        // If one name does not answer, the other one may still vote.
        let Some(voted) = self.voted.as_mut().filter(|_| answered.reply.is_ok()) else {
            return answered;
        };
        voted.extend(vote.answered_by());
        match find_duplicate(voted) {
            Some(fault) => {
                voted.pop();
                Answered { reply: Err(fault), ..answered }
            }
            None => answered,
        }
    }

    /// All that may have been written and were not answered.
    fn written(&self) -> impl Iterator<Item = &Exchange<E>> {
        self.votes.iter().chain(&self.unanswered)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Answered> {
        let (mut decided, mut index) = (None, 0);
        // All are polled, even after the decision, so that every server gets the request.
        while index < self.votes.len() {
            match Pin::new(&mut self.votes[index]).poll(cx) {
                Poll::Pending => index += 1,
                Poll::Ready(answered) => {
                    let vote = self.votes.remove(index);
                    self.was_written |= vote.written_on() != 0;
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
            self.was_written |= rest.written_on() != 0;
            rest.outvoted();
            self.handover.push(Detached { ask: Ask::One(rest), release: None }, self.begun);
        }
        if decided.reply.is_ok() {
            self.unanswered.drain(..).for_each(|mut late| late.outvoted());
        }
        Poll::Ready(decided)
    }
}

impl<E: Env> Future for Ask<E> {
    type Output = Answered;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answered> {
        match self.get_mut() {
            Self::One(exchange) => Pin::new(exchange).poll(cx),
            Self::Several(several) => several.poll(cx),
        }
    }
}
