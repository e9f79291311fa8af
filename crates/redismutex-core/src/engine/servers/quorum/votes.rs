//! Sends one request to every server of a quorum, and collects the votes.

use crate::engine::connection::{Connection as _, Lane};
use crate::engine::env::Env;
use crate::engine::servers::quorum::refused_login::warn_of_refused_logins;
use crate::engine::servers::quorum::same_server::find_duplicate;
use crate::engine::servers::quorum::split_wait::SplitWait;
use crate::engine::transport::exchange::Exchange;
use crate::engine::transport::node::NodeConnection;
use crate::engine::transport::pause;
use crate::engine::transport::route::Route;
use crate::machine::{Refusal, Refusals, Response};
use crate::protocol::{Effect, Fault, Request};
use crate::quorum::Ballot;
use crate::{Instant, ReplyDeadline};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// One request in flight to every server of a quorum.
pub struct QuorumRequest<E: Env> {
    voters: Arc<[Route<E>]>,
    pub(crate) pending: Vec<Exchange<E>>,
    /// The servers that have voted, so that no server votes twice. `None` for a release.
    voted: Option<Vec<NodeConnection<E>>>,
    pub(crate) ballot: Ballot,
    /// Failed requests that a server may still execute.
    in_doubt: Vec<Exchange<E>>,
    /// Whether any request that has left `pending` was written.
    was_written: bool,
    begun: Instant,
    env: E,
    /// Ends the wait for the remaining servers after a split vote, and the length of that wait.
    split_timeout: Option<(E::Sleep, Duration)>,
    pub(crate) split_wait: Option<Arc<SplitWait>>,
    /// Whether the requests that are in flight at the decision go on.
    pub(crate) detaches_outvoted: bool,
    /// For an acquire: the servers that have certainly not voted. `None` for other requests.
    pub(crate) refusals: Option<Refusals>,
    /// The decision, if the servers that [`skip`](Self::skip) has counted suffice for it.
    foregone: Option<Response>,
}

impl<E: Env> QuorumRequest<E> {
    pub(crate) fn new(
        voters: &Arc<[Route<E>]>,
        lane: Lane,
        request: &Request,
        now: Instant,
        deadline: ReplyDeadline,
    ) -> Self {
        let exchange = |(index, route)| {
            Exchange::new(route, lane, request.clone(), now, deadline).of_voter(index)
        };
        Self {
            voters: voters.clone(),
            pending: voters.iter().enumerate().map(exchange).collect(),
            // A release needs no duplicate check: a server with two names releases only once.
            voted: (request.effect() != Effect::Releases).then(Vec::new),
            ballot: Ballot::new(request, voters.len(), now),
            in_doubt: Vec::new(),
            was_written: false,
            begun: now,
            env: voters[0].env().clone(),
            split_timeout: None,
            split_wait: None,
            detaches_outvoted: true,
            refusals: (request.effect() == Effect::Takes).then(Refusals::default),
            foregone: None,
        }
    }

    /// Keeps a release from the servers that have refused its acquire. Comes before the first poll.
    pub(crate) fn skip(&mut self, refusals: Refusals) {
        for voter in (0..self.pending.len()).rev() {
            let Some(refusal) = refusals.of(voter) else { continue };
            self.pending.remove(voter);
            if self.foregone.is_none() {
                self.foregone = self.ballot.skip(refusal);
            }
        }
    }

    /// Whether the request may have reached any server.
    pub(crate) fn was_written(&self) -> bool {
        self.was_written || self.unanswered().any(|it| it.written_on().is_some())
    }

    /// Turns `response` into a fault if the same server has already voted under another name.
    fn counted_once(&mut self, vote: &Exchange<E>, response: Response) -> Response {
        // A fault is not a vote, so the server may still vote under its other name.
        if response.reply.is_err() {
            return response;
        }
        let Some(voted) = &mut self.voted else { return response };
        voted.extend(vote.answered_by());
        match find_duplicate(voted) {
            Some(fault) => {
                voted.pop();
                Response { reply: Err(fault), ..response }
            }
            None => response,
        }
    }

    /// The requests that may have been written and have no reply.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = &Exchange<E>> {
        self.pending.iter().chain(&self.in_doubt)
    }

    fn poll_split_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let now = self.env.now();
        let limits = self.env.limits();
        let (sleep, wait) = self.split_timeout.get_or_insert_with(|| {
            let replies =
                self.pending.iter().filter_map(|it| Some(it.answered_by()?.1.last_reply()));
            let least = self.split_wait.as_ref().map(|it| it.least(replies.max()));
            let wait = self.ballot.split_timeout(now, limits).max(least.unwrap_or_default());
            (self.env.sleep_until(now + wait), wait)
        });
        std::task::ready!(Pin::new(sleep).poll(cx));
        self.split_wait.iter().for_each(|it| it.on_closed(self.begun, *wait, limits));
        Poll::Ready(())
    }

    /// Takes the `response` of a `vote` that has left `pending`, and counts it unless `decided`.
    fn on_response(
        &mut self,
        vote: Exchange<E>,
        response: Response,
        decided: &mut Option<Response>,
    ) {
        self.was_written |= vote.written_on().is_some();
        // A copy on an earlier connection may still take the lock.
        if let (Some(refusals), Some(voter)) = (&mut self.refusals, vote.voter())
            && !vote.has_moved()
            && let Some(refusal) = Refusal::of(&response)
        {
            refusals.add(voter, refusal);
        }
        let may_come_late = response.reply.as_ref().is_err_and(Fault::may_have_run);
        if decided.is_none() {
            let mut response = self.counted_once(&vote, response);
            if let Some(left) = self.ballot.pause_left(&response)
                && let Some((node, _)) = vote.answered_by()
            {
                response.reply = Err(pause::met(&node, None, response.sent, left));
            }
            *decided = self.ballot.count(response);
        }
        if may_come_late {
            self.in_doubt.push(vote);
        }
    }

    /// Polls for the decision. Once it is made, `detach` receives each request that is still in
    /// flight, and the time at which the vote began.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        detach: impl Fn(Exchange<E>, Instant),
    ) -> Poll<Response> {
        let mut decided = self.foregone.take();
        let mut index = 0;
        // Poll every request, even after the decision, so that each server receives it.
        while index < self.pending.len() {
            match Pin::new(&mut self.pending[index]).poll(cx) {
                Poll::Pending => index += 1,
                Poll::Ready(response) => {
                    let vote = self.pending.remove(index);
                    self.on_response(vote, response, &mut decided);
                }
            }
        }
        if decided.is_none() && self.ballot.is_split() {
            decided = self.poll_split_timeout(cx).is_ready().then(|| self.ballot.close());
        }
        // After a split vote, the lock is busy.
        let awaits_skipped = || self.pending.iter().all(Exchange::may_skip_server);
        if decided.is_none() && !self.ballot.is_split() && awaits_skipped() {
            for vote in std::mem::take(&mut self.pending) {
                let response = vote.timed_out();
                self.on_response(vote, response, &mut decided);
            }
        }
        debug_assert!(decided.is_some() || !self.pending.is_empty(), "the last vote decides");
        let Some(decided) = decided else { return Poll::Pending };
        // The other requests go on, so that as many servers as possible have the lock.
        for mut rest in std::mem::take(&mut self.pending) {
            self.was_written |= rest.written_on().is_some();
            rest.outvoted();
            if self.detaches_outvoted {
                detach(rest, self.begun);
            }
        }
        if decided.reply.is_ok() {
            self.in_doubt.drain(..).for_each(|mut late| late.outvoted());
            warn_of_refused_logins(&self.voters);
        }
        Poll::Ready(decided)
    }
}
