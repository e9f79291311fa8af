//! Judges a missing reply: waits on while the server answers anything, tries a new connection
//! beside a silent one, and gives up at the deadline.

use super::{Exchange, Phase};
use crate::engine::connection::Connection;
use crate::engine::env::{DialStage, Env};
use crate::engine::failover_checks::phase::{CheckPhase, PrimaryCheck};
use crate::engine::transport::node::Connecting;
use crate::machine::Response;
use crate::{Instant, ReplyDeadline};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// A blocked caller that reads the silent connection is not woken by the new one, so it polls.
const REPLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Nothing wakes a caller when an attempt to connect gets its turn, from which silence counts.
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The timing of one [`Exchange`].
pub(super) struct SilenceTimer<E: Env> {
    deadline: ReplyDeadline,
    begun: Instant,
    /// The last reply since `begun` from any server on the request's way.
    heard: Option<Instant>,
    /// The attempt to replace a silent connection. The old one stays open meanwhile: if the server
    /// or the link is only slow, its reply comes first, and nothing has to be repeated.
    replacement: Option<Connecting<E>>,
    /// Whether a cluster is being asked for a successor of the silent node. That outlasts a
    /// `replacement` that has failed.
    awaits_successor: bool,
    sleep: Option<E::Sleep>,
    /// Whether the connection was read after `sleep` had ended.
    has_read: bool,
    /// Whether the server has been down while this request waited for a connection.
    follows_refusal: bool,
}

impl<E: Env> SilenceTimer<E> {
    pub(super) fn new(begun: Instant, deadline: ReplyDeadline) -> Self {
        Self {
            deadline,
            begun,
            heard: None,
            replacement: None,
            awaits_successor: false,
            sleep: None,
            has_read: false,
            follows_refusal: false,
        }
    }

    pub(super) fn keep_connection(&mut self) {
        self.deadline.reconnect_after = None;
        self.replacement = None;
    }

    pub(super) fn on_answer(&mut self, heard: Instant) {
        if heard > self.heard.unwrap_or(self.begun) {
            self.heard = Some(heard);
            self.replacement = None;
            self.awaits_successor = false;
        }
    }

    fn first_check(&self) -> Instant {
        let impatient = self.deadline.patience.silence().map(|silence| self.begun + silence);
        self.reconnect_at().into_iter().chain(impatient).fold(self.deadline.until, Ord::min)
    }

    fn reconnect_at(&self) -> Option<Instant> {
        Some(self.heard.unwrap_or(self.begun) + self.deadline.reconnect_after?)
    }
}

impl<E: Env> Exchange<E> {
    /// Records the last reply that the current phase has seen.
    pub(super) fn note_replies(&mut self) {
        let last_answer = match self.timer.deadline.is_optional {
            true => Connecting::last_step,
            false => Connecting::last_reply,
        };
        let heard = match &self.phase {
            Phase::Seeking(seeds) => seeds.attempts().filter_map(last_answer).max(),
            Phase::Connecting(connecting) | Phase::FollowingName(connecting, _) => {
                last_answer(connecting)
            }
            _ => self.connection().map(|connection| connection.last_reply()),
        };
        if let Some(heard) = heard {
            self.timer.on_answer(heard);
        }
        if self.timer.deadline.is_optional && self.is_fetching_login() {
            // A short `reply_timeout` does not shorten the time that the source of a login has.
            let limit = self.target.node.env().limits().for_connecting().slow_call();
            self.timer.deadline.cap = self.timer.deadline.cap.max(self.timer.begun + limit);
        }
    }

    /// Whether the request waits for a login, and so has not asked any server yet.
    pub(super) fn is_fetching_login(&self) -> bool {
        match &self.phase {
            Phase::Seeking(seeds) => seeds.attempts().any(Connecting::is_fetching_login),
            Phase::Connecting(connecting) => connecting.is_fetching_login(),
            _ => false,
        }
    }

    /// Returns the response at the deadline, or `None` if the phase is to be polled again.
    pub(super) fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<Option<Response>> {
        if self.timer.deadline.until == Instant::NEVER {
            return Poll::Pending;
        }
        if let Phase::Connecting(connecting) = &self.phase {
            self.timer.follows_refusal |= connecting.follows_refusal();
        }
        if self.poll_replacement(cx).is_ready() {
            return Poll::Ready(None);
        }
        if self.timer.sleep.is_none() {
            self.check_at(self.timer.first_check());
        }
        let timer = &mut self.timer;
        if let Some(sleep) = &mut timer.sleep {
            ready!(Pin::new(sleep).poll(cx));
        }
        timer.has_read = !timer.has_read;
        if timer.has_read {
            // The reply may be waiting unread, if this process or its executor was stopped.
            self.connection().into_iter().for_each(|connection| connection.read_if_idle());
            return Poll::Ready(None);
        }
        self.note_replies();
        let now = self.target.node.env().now();
        let own = self.timer.deadline.after(self.timer.heard);
        let until =
            self.end_of_retry().map_or(own, |end| own.max(end)).min(self.end_of_patience(now));
        if now >= until {
            return Poll::Ready(Some(self.timed_out()));
        }
        let mut next_check = self.reconnect_if_due(now).min(until);
        if self.timer.awaits_successor
            && let Some(cluster) = self.target.route.cluster()
        {
            if cluster.is_silent_node_replaced(&self.target.request.keys, &self.target.node) {
                return Poll::Ready(Some(self.left_for_successor()));
            }
            next_check = next_check.min(now + REPLACEMENT_POLL_INTERVAL);
        }
        self.check_at(next_check);
        Poll::Ready(None)
    }

    fn check_at(&mut self, mut when: Instant) {
        let env = self.target.node.env();
        let is_connecting = matches!(self.phase, Phase::Connecting(_) | Phase::Seeking(_));
        if is_connecting && self.timer.deadline.is_optional {
            when = when.min(env.now() + TURN_POLL_INTERVAL);
        }
        self.timer.sleep = Some(env.sleep_until(when));
    }

    pub(super) fn is_optional(&self) -> bool {
        self.timer.deadline.is_optional
    }

    /// Whether this is an optional call to a server that such calls skip.
    pub(crate) fn may_skip_server(&self) -> bool {
        let outage = &self.target.node.outage;
        self.timer.deadline.is_optional && outage.change(|outage| outage.has_failed())
    }

    /// Whether the time has passed in waiting for an answer, and not for a turn or a login.
    pub(super) fn has_awaited_server(&self) -> bool {
        let Phase::Connecting(connecting) = &self.phase else { return true };
        let env = self.target.node.env();
        let shortest = self.timer.deadline.patience.silence().unwrap_or(Duration::MAX);
        match connecting.stage() {
            DialStage::Delayed | DialStage::FetchingLogin => false,
            DialStage::Opening => true,
            DialStage::Handshake(since) => {
                since.until(env.now()) >= shortest.min(env.limits().last_reply())
            }
        }
    }

    /// When the user's own client would time out.
    fn end_of_patience(&self, now: Instant) -> Instant {
        let Some(silence) = self.timer.deadline.patience.silence() else { return Instant::NEVER };
        self.silent_since().unwrap_or(now) + silence
    }

    /// When the user's own client would give up on a server that has just come back. Each of its
    /// retries has a whole timeout, however long the call has waited to connect.
    fn end_of_retry(&self) -> Option<Instant> {
        let deadline = &self.timer.deadline;
        if !(self.timer.follows_refusal && deadline.patience.has_retries()) {
            return None;
        }
        let timeout = self.target.node.env().limits().reply_timeout;
        Some((self.silent_since()? + timeout).min(deadline.cap))
    }

    /// Since when the server owes a reply. `None` during a name lookup, a query to a Sentinel or a
    /// wait for replicas, in which the timeout of the user's own client does not run.
    fn silent_since(&self) -> Option<Instant> {
        let timer = &self.timer;
        let awaited_since = match &self.phase {
            Phase::Connecting(connecting) => match connecting.stage() {
                DialStage::Handshake(since) => since,
                DialStage::Delayed | DialStage::FetchingLogin | DialStage::Opening => return None,
            },
            Phase::Queued(_)
            | Phase::Called(..)
            | Phase::Sent(..)
            | Phase::Probing(..)
            | Phase::Mapping(..) => self.target.sent,
            Phase::Failover(_, CheckPhase::CheckingEra(..) | CheckPhase::Restoring(_)) => {
                self.target.sent
            }
            Phase::Seeking(_)
            | Phase::Failover(..)
            | Phase::Refused(_)
            | Phase::FollowingName(..) => return None,
        };
        let replacement = timer.replacement.as_ref().and_then(Connecting::last_reply);
        Some(awaited_since.max(timer.heard.max(replacement).unwrap_or(timer.begun)))
    }

    /// Begins to replace a connection that has been silent for too long. Returns when to check
    /// again.
    fn reconnect_if_due(&mut self, now: Instant) -> Instant {
        let Some(mut reconnect_at) = self.timer.reconnect_at() else { return Instant::NEVER };
        if self.timer.deadline.patience.silence().is_some() {
            // Not part of the deadline, which a first call makes before the round trip is measured.
            let since = self.timer.heard.unwrap_or(self.timer.begun);
            let doubt_at = since + self.target.node.env().limits().earliest_doubt();
            reconnect_at = reconnect_at.max(doubt_at);
        }
        if now < reconnect_at {
            return reconnect_at;
        }
        let awaits_others = matches!(
            self.phase,
            Phase::Failover(
                _,
                CheckPhase::CheckingPrimary(
                    PrimaryCheck::Sentinels(_) | PrimaryCheck::AddressProbe,
                    _
                ) | CheckPhase::Proving
            )
        );
        let silent = if awaits_others { None } else { self.connection().map(|it| it.id()) };
        match silent {
            Some(silent) => {
                let replace = || self.target.node.replacement(self.target.lane, silent);
                self.timer.replacement.get_or_insert_with(replace);
                self.timer.awaits_successor =
                    self.target.route.cluster().is_some() && !self.target.asking;
                now + REPLACEMENT_POLL_INTERVAL
            }
            None => now + self.timer.deadline.reconnect_after.unwrap_or_default(),
        }
    }

    /// Ready when the attempt has ended. If it has succeeded, the node has closed the old
    /// connection, so the request fails and its caller repeats it.
    fn poll_replacement(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.timer.replacement.is_some() {
            self.note_replies();
        }
        let Some(replacement) = &mut self.timer.replacement else { return Poll::Pending };
        if let Some(heard) = replacement.last_reply() {
            let deadline = &mut self.timer.deadline;
            let answered_until = heard + self.target.node.env().limits().last_reply();
            deadline.until = deadline.until.max(answered_until.min(deadline.cap));
        }
        drop(ready!(Pin::new(replacement).poll(cx)));
        self.timer.keep_connection();
        Poll::Ready(())
    }
}
