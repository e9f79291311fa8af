//! Ends a failover pause by proving that the failover lost no write.

use crate::Instant;
use crate::engine::connection::{CloseOnDrop, Connection, Lane};
use crate::engine::env::{ConnectOptions, Env};
use crate::engine::failover_state::proof_state::ProofState;
use crate::engine::timeout::within;
use crate::engine::transport::node::Node;
use crate::engine::transport::route::slot_map::{replicas_of_slot, slots_command};
use crate::protocol::Fault;
use crate::protocol::failover::proof::{
    Evidence, ProvableFailover, ServerStatus, TOO_FEW_REPLICAS, status_commands,
};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// How long acquires wait for a proof. Shorter than the time limit of an acquire that does not
/// wait, so that it can still report the pause.
const HOLD_ACQUIRES_FOR: Duration = Duration::from_millis(500);
/// The time limit for one attempt, which a replica at an unreachable address would use up.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The bounds of the back-off between attempts. The new primary answers before the previous one has
/// become its replica, so the first attempts often fail.
const SHORTEST_RETRY: Duration = Duration::from_millis(5);
const LONGEST_RETRY: Duration = Duration::from_secs(2);

/// Seeks the proof of `failover` until `until`, and ends the pause if it finds one.
pub(super) async fn prove<E: Env>(node: Arc<Node<E>>, failover: ProvableFailover, until: Instant) {
    let Some(eras) = node.eras() else { return };
    let env = node.env();
    let state = &eras.proof;
    let is_cluster = eras.protection.is_by_slot();
    let acknowledged_by = eras.protection.replicas;
    let prover = Prover { node: &node, state, failover: &failover, is_cluster, acknowledged_by };
    let mut attempts = pin!(prover.run());
    let is_finished = within(env, env.now() + HOLD_ACQUIRES_FOR, &mut attempts).await.is_some();
    state.release_acquires(&failover);
    if !is_finished {
        within(env, until, attempts).await;
    }
}

/// Seeks the proof of one failover.
struct Prover<'a, E: Env> {
    node: &'a Arc<Node<E>>,
    state: &'a ProofState,
    failover: &'a ProvableFailover,
    is_cluster: bool,
    acknowledged_by: u32,
}

impl<E: Env> Prover<'_, E> {
    /// Retries until the pause is ended, or no proof can exist.
    async fn run(&self) {
        let env = self.node.env();
        let mut retry = SHORTEST_RETRY;
        let mut other_servers = BTreeSet::new();
        loop {
            let attempt =
                within(env, env.now() + ATTEMPT_TIMEOUT, self.attempt(&mut other_servers));
            if attempt.await.flatten().is_some() {
                return;
            }
            env.sleep_until(env.now() + retry).await;
            retry = (retry * 3 / 2).min(LONGEST_RETRY);
        }
    }

    /// Looks for the previous primary among the replicas, except at `other_servers`, which it adds
    /// to. Those are read again only if the proof needs more replicas. `None`: try again.
    async fn attempt(&self, other_servers: &mut BTreeSet<String>) -> Option<()> {
        let primary = self.node.connection(Lane::Background).await.ok()?;
        let status = status_of(&*primary).await.ok()?;
        if !self.failover.is_current(&status) {
            return Some(());
        }
        let slot = self.is_cluster.then(|| self.failover.slot());
        let addresses = replica_addresses(&*primary, &status, slot).await;
        let (mut skipped, unknown): (Vec<_>, Vec<_>) =
            addresses.iter().partition(|address| other_servers.contains(*address));
        let primary = &*primary;
        let check = |address: &String| Box::pin(self.check(address.clone(), primary));
        let mut checks: Vec<_> = unknown.into_iter().map(check).collect();
        // Run ids are counted, because a cluster may name one replica by two addresses.
        let mut is_lossless = false;
        let mut found = BTreeSet::new();
        loop {
            let Some((address, replica, evidence)) = next_finished(&mut checks).await? else {
                continue;
            };
            match evidence {
                Evidence::Lossless => is_lossless = true,
                Evidence::MayHaveLost => return Some(()),
                Evidence::OtherServer => drop(other_servers.insert(address)),
                Evidence::Undecided => continue,
            }
            let counts =
                self.failover.came_directly(&replica) && found.insert(replica.run_id().to_owned());
            if counts && is_lossless {
                let end_pause = self.failover.end_pause(found.len(), self.acknowledged_by);
                if primary.send(&[end_pause]).pop()?.await.0.ok()?.int() != Some(TOO_FEW_REPLICAS) {
                    self.state.on_proved(self.node.env().now());
                    return Some(());
                }
                checks.extend(skipped.drain(..).map(check));
            }
        }
    }

    async fn check(
        &self,
        address: String,
        primary: &E::Connection,
    ) -> Option<(String, ServerStatus, Evidence)> {
        let status = replica_status(self.node.env(), &address).await.ok()?;
        let evidence = self.failover.judge(&status, &status_of(primary).await.ok()?);
        Some((address, status, evidence))
    }
}

/// Removes the first of `futures` to finish, and returns its output. `None` if there is none left.
async fn next_finished<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> Option<F::Output> {
    poll_fn(|cx| {
        for at in 0..futures.len() {
            if let Poll::Ready(output) = futures[at].as_mut().poll(cx) {
                drop(futures.remove(at));
                return Poll::Ready(Some(output));
            }
        }
        if futures.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    })
    .await
}

/// The addresses of the replicas of `primary`. In a cluster, `slot` is one of its slots.
async fn replica_addresses(
    primary: &impl Connection,
    status: &ServerStatus,
    slot: Option<u16>,
) -> BTreeSet<String> {
    let mut addresses: BTreeSet<_> = status.replicas().collect();
    // INFO names a new replica first, but only the slot map has its announced address.
    if let Some(slot) = slot
        && let Some(reply) = primary.send(&[slots_command()]).pop()
        && let Ok(slots) = reply.await.0
    {
        addresses.extend(replicas_of_slot(&slots, slot));
    }
    addresses
}

async fn replica_status(env: &impl Env, address: &str) -> Result<ServerStatus, Fault> {
    let replica = CloseOnDrop(env.replica_at(address).dial(ConnectOptions::for_visit()).await?);
    status_of(&*replica.0).await
}

async fn status_of(connection: &impl Connection) -> Result<ServerStatus, Fault> {
    let nonsense = || Fault::unknown("unexpected replies to INFO and TIME");
    let mut replies = connection.send(&status_commands()).into_iter();
    let (info, time) = replies.next().zip(replies.next()).ok_or_else(nonsense)?;
    ServerStatus::parse(&info.await.0?, &time.await.0?).ok_or_else(nonsense)
}
