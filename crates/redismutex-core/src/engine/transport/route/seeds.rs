//! Connects to the seeds (the servers in a cluster's URL), any of which may be dead or silent.

use super::Cluster;
use crate::engine::sync::lock;
use crate::engine::transport::node::{Connecting, NodeConnection};
use crate::engine::{Env, Lane, Node};
use crate::protocol::Fault;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// If a seed has not answered after this time, the next one is tried in parallel.
const NEXT_SEED_DELAY: Duration = Duration::from_millis(250);

/// Tries to connect to each server in a cluster's URL, beginning with the one that answered last.
pub(crate) struct SeedDialer<E: Env> {
    cluster: Arc<Cluster<E>>,
    lane: Lane,
    untried: Range<usize>,
    attempts: Vec<(usize, Arc<Node<E>>, Connecting<E>)>,
    delay: Option<E::Sleep>,
    fault: Option<Fault>,
}

impl<E: Env> SeedDialer<E> {
    pub(super) fn new(cluster: &Arc<Cluster<E>>, lane: Lane) -> Self {
        let first = lock(&cluster.state).next_seed % cluster.seeds.len();
        let (cluster, untried) = (cluster.clone(), first..first + cluster.seeds.len());
        Self { cluster, lane, untried, attempts: Vec::new(), delay: None, fault: None }
    }

    /// The next seed that accepts a connection; an error once none is left.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<NodeConnection<E>, Fault>> {
        loop {
            if let Some(connected) = self.poll_attempts(cx) {
                return Poll::Ready(Ok(connected));
            }
            if let Some(delay) = &mut self.delay {
                ready!(Pin::new(delay).poll(cx));
                self.delay = None;
            }
            let Some(number) = self.untried.next() else {
                return match &self.fault {
                    Some(fault) if self.attempts.is_empty() => Poll::Ready(Err(fault.clone())),
                    _ => Poll::Pending,
                };
            };
            let seed = &self.cluster.seeds[number % self.cluster.seeds.len()];
            let node = self.cluster.known(&mut lock(&self.cluster.state), seed.clone());
            self.attempts.push((number, node.clone(), node.connection(self.lane)));
            self.delay = Some(seed.sleep_until(seed.now() + NEXT_SEED_DELAY));
        }
    }

    /// The attempts that are under way.
    pub(crate) fn attempts(&self) -> impl Iterator<Item = &Connecting<E>> {
        self.attempts.iter().map(|(.., attempt)| attempt)
    }

    /// The fault of a seed that has refused the client's login or settings.
    pub(crate) fn wrong_setting(&self) -> Option<Fault> {
        self.fault.clone().filter(Fault::is_wrong_setting)
    }

    /// Records a seed's failure, so that the next seed is tried at once. A permanent fault or a
    /// wrong password is kept for the error in preference to an outage.
    pub(super) fn failed(&mut self, fault: Fault) {
        self.delay = None;
        let rank = |fault: &Fault| (fault.may_pass(), !fault.is_wrong_setting());
        self.fault = self.fault.take().into_iter().chain([fault]).min_by_key(rank);
    }

    fn poll_attempts(&mut self, cx: &mut Context<'_>) -> Option<NodeConnection<E>> {
        for at in (0..self.attempts.len()).rev() {
            let Poll::Ready(outcome) = Pin::new(&mut self.attempts[at].2).poll(cx) else {
                continue;
            };
            let (number, node, _) = self.attempts.remove(at);
            match outcome {
                Ok(connection) => {
                    lock(&self.cluster.state).next_seed = number;
                    return Some((node, connection));
                }
                Err(fault) => self.failed(fault),
            }
        }
        None
    }
}
