//! Fills a vote that a rival had, or that did not arrive, when a majority granted the lock.
//!
//! A lock with a bare majority ends with one crash, and renewals add votes only after seconds. A
//! fill is no renewal: it asks for the rest of the lease, and never moves the deadline.

use crate::Instant;
use crate::engine::connection::{Connection as _, Lane};
use crate::engine::env::Env;
use crate::engine::lease::grant_votes::GrantVotes;
use crate::engine::lease::restorable::RestorableLease;
use crate::engine::lease::{Ending, Lease, Lost};
use crate::engine::reply::Reply;
use crate::engine::servers::Servers;
use crate::engine::servers::dispatch::{DetachedRequest, Dispatch};
use crate::engine::transport::exchange::Exchange;
use crate::engine::transport::node::NodeConnection;
use crate::lease::length_for;
use crate::machine::{LossReason, PendingRelease};
use crate::protocol::failover::{self, Grant, Vote};
use crate::protocol::{Fault, Inspection, OwnerReply, Request, Value, era_of};
use crate::quorum::majority;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The time from the grant to the first fill. Each further one comes at twice the lock's age.
pub(crate) const FIRST_FILL_DELAY: Duration = Duration::from_millis(50);

/// One attempt to get the vote of one server.
pub(crate) struct Fill<E: Env> {
    servers: Arc<Servers<E>>,
    lease: Arc<Lease>,
    votes: Arc<GrantVotes>,
    voter: usize,
    stage: Stage<E>,
    /// The unanswered inspections of this stage, and what the others have shown.
    inspections: Vec<Exchange<E>>,
    seen: Vec<Seen>,
    /// The end of the lease when the majority was asked. It does not depend on the filled vote.
    lease_end: Instant,
    ended: Lost,
}

enum Stage<E: Env> {
    New,
    /// Inspects the one server first, so that a dead one costs the others no request.
    Probing,
    /// Inspects all servers, because only a majority can tell that the lock was not released.
    Confirming(NodeConnection<E>),
    Restoring(Reply),
    /// Inspects all servers again, because a forced release may have overtaken the restore.
    Verifying,
    /// The vote may outlast the lease, so it is released when that ends. Releasing it earlier could
    /// admit a second holder, because an extension may have counted it.
    Watching,
}

/// What one server's inspection shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Seen {
    Ours,
    Rival,
    Free,
    /// The lock is free, and the grant record names this holder.
    Released,
    /// A fault, or a server in its failover pause, which may have forgotten the lock.
    Unknown,
}

impl Seen {
    fn of(reply: &Result<Value, Fault>, token: &str) -> Self {
        let Ok(Ok(inspection)) = reply.as_ref().map(Inspection::parse) else {
            return Self::Unknown;
        };
        match inspection.token {
            Some(holder) if holder == token.as_bytes() => Self::Ours,
            _ if inspection.pause_left.is_some() => Self::Unknown,
            Some(_) => Self::Rival,
            None if inspection.former_token.is_some_and(|it| it == token.as_bytes()) => {
                Self::Released
            }
            None => Self::Free,
        }
    }
}

impl<E: Env> Fill<E> {
    /// Returns `None` unless `lease` lacks the vote of `voter`, and no other attempt is running.
    pub(crate) fn begin(
        servers: &Arc<Servers<E>>,
        lease: &Arc<Lease>,
        voter: usize,
    ) -> Option<Self> {
        Some(Self {
            votes: lease.grant_votes.clone().filter(|votes| votes.begin_fill(voter))?,
            servers: servers.clone(),
            lease: lease.clone(),
            voter,
            stage: Stage::New,
            inspections: Vec::new(),
            seen: Vec::new(),
            lease_end: lease.ends_at(),
            ended: Lost::at(Ending::Any, lease),
        })
    }

    /// Ready when the attempt is over, with or without the vote.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(stage) = ready!(self.advance(cx)) {
            self.stage = stage;
        }
        self.detach_inspections();
        self.votes.end_fill(self.voter);
        Poll::Ready(())
    }

    /// Polls the current stage, and returns the next.
    fn advance(&mut self, cx: &mut Context<'_>) -> Poll<Option<Stage<E>>> {
        let has_ended = Pin::new(&mut self.ended).poll(cx).is_ready();
        let is_wanted = self.is_wanted();
        Poll::Ready(match &mut self.stage {
            Stage::Restoring(_) | Stage::Watching if has_ended => {
                self.release_vote();
                None
            }
            Stage::Watching => return Poll::Pending,
            Stage::Restoring(reply) => {
                let (reply, _) = ready!(Pin::new(reply).poll(cx));
                self.on_restored(&reply)
            }
            Stage::Verifying if self.lease.loss().is_some() => Some(Stage::Watching),
            _ if !is_wanted => None,
            Stage::Verifying => {
                let is_confirmed = ready!(self.poll_majority(cx));
                if self.is_denied() {
                    self.report_loss();
                }
                let is_shortened = self.lease.ends_at() < self.lease_end;
                (!is_confirmed || is_shortened).then_some(Stage::Watching)
            }
            _ if self.votes.has(self.voter) => None,
            Stage::New => {
                self.inspect(self.voter..self.voter + 1);
                Some(Stage::Probing)
            }
            Stage::Probing => {
                let response = ready!(Pin::new(&mut self.inspections[0]).poll(cx));
                self.on_probed(&response.reply)
            }
            Stage::Confirming(target) => {
                let target = target.clone();
                let is_confirmed = ready!(self.poll_majority(cx));
                is_confirmed.then(|| self.restore(&target)).flatten().map(Stage::Restoring)
            }
        })
    }

    fn is_wanted(&self) -> bool {
        self.lease.is_valid(self.servers.env().now()) && !self.votes.is_bare()
    }

    fn on_probed(&mut self, reply: &Result<Value, Fault>) -> Option<Stage<E>> {
        let target = self.inspections.pop()?.answered_by()?;
        match Seen::of(reply, &self.lease.token) {
            Seen::Free => {
                self.lease_end = self.lease.ends_at();
                self.inspect(0..self.servers.voters().len());
                return Some(Stage::Confirming(target));
            }
            Seen::Ours | Seen::Released => self.votes.record(self.voter),
            Seen::Rival | Seen::Unknown => {}
        }
        None
    }

    fn restore(&self, (node, connection): &NodeConnection<E>) -> Option<Reply> {
        let Lease { keys, token, label, fence, .. } = &*self.lease;
        let grant = Grant { keys, token, label, fence: (*fence)?, is_bare: false };
        let era = era_of(node.eras()?.slot(keys));
        let left = length_for(self.lease.remaining(node.env().now()));
        // Without a replication id, the script refuses during a failover pause.
        connection.send(&[failover::restore(&era, grant, left, "", Vote::Owed, true)]).pop()
    }

    fn on_restored(&mut self, reply: &Result<Value, Fault>) -> Option<Stage<E>> {
        let is_stored = |value| !matches!(OwnerReply::parse(value), Ok(OwnerReply::NotOurs));
        if !reply.as_ref().map_or_else(Fault::may_have_run, is_stored) {
            return None;
        }
        self.votes.record(self.voter);
        // The lease is read after the reply: if it is still held, its release follows the restore.
        if reply.is_err() || !self.is_wanted() {
            return Some(Stage::Watching);
        }
        self.inspect(0..self.servers.voters().len());
        Some(Stage::Verifying)
    }

    fn inspect(&mut self, voters: std::ops::Range<usize>) {
        self.detach_inspections();
        self.seen.clear();
        let env = self.servers.env();
        let now = env.now();
        let until = now + env.limits().for_leases().late_reply();
        for route in &self.servers.voters()[voters] {
            let request = Request::probe(self.lease.keys.clone());
            let mut exchange = Exchange::new(route, Lane::Background, request, now, until.into());
            // A holder's request checks the era record first, so a restart shows as a pause.
            exchange.allow_restore(RestorableLease { lease: self.lease.clone(), releases: false });
            self.inspections.push(exchange);
        }
    }

    /// Whether a majority shows the holder's token.
    fn poll_majority(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        self.inspections.retain_mut(|exchange| {
            let polled = Pin::new(exchange).poll(cx);
            polled.map(|it| self.seen.push(Seen::of(&it.reply, &self.lease.token))).is_pending()
        });
        let is_ours = self.majority_shows(&[Seen::Ours]);
        let is_decided = is_ours || self.is_denied() || self.inspections.is_empty();
        if is_decided { Poll::Ready(is_ours) } else { Poll::Pending }
    }

    fn is_denied(&self) -> bool {
        self.majority_shows(&[Seen::Rival, Seen::Free, Seen::Released])
    }

    fn majority_shows(&self, any_of: &[Seen]) -> bool {
        self.seen.iter().filter(|it| any_of.contains(it)).count()
            >= majority(self.servers.voters().len())
    }

    fn report_loss(&self) {
        let env = self.servers.env();
        if let Some(lost) = self.lease.take_away(env.now()) {
            env.report(self.lease.event(lost));
        }
    }

    /// Releases the vote on the restore's connection, so that the release cannot overtake it.
    fn release_vote(&self) {
        let lease = &self.lease;
        let now = self.servers.env().now();
        let lock_stays = (self.votes.outlives_guard() || now < lease.kept_until())
            && lease.loss() != Some(LossReason::TakenAway);
        // A lock that stays needs the vote if an extension has counted it.
        if self.votes.is_bare() || (lock_stays && lease.ends_at() != self.lease_end) {
            return;
        }
        let request =
            PendingRelease::new(lease.keys.clone(), lease.token.clone(), now).request(now);
        let route = &self.servers.voters()[self.voter];
        self.detach(Exchange::new(route, Lane::Background, request, now, Instant::NEVER.into()));
    }

    /// Leaves unanswered inspections to the watchdog, because they may be opening a connection.
    fn detach_inspections(&mut self) {
        std::mem::take(&mut self.inspections).into_iter().for_each(|it| self.detach(it));
    }

    fn detach(&self, exchange: Exchange<E>) {
        let request = DetachedRequest { ask: Dispatch::One(exchange), release: None };
        self.servers.detached.push(request, self.servers.env().now());
    }
}
