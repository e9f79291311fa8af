//! Runs the proofs and questions that the requests of a mutex ask for.

use crate::engine::env::Env;
use crate::engine::failover_tasks::prover::prove;
use crate::engine::failover_tasks::question::ask_address;
use crate::engine::servers::Servers;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

/// Ends each failover pause of `servers` for which a proof can be found, and asks where an address
/// leads while a replica is missing. Never completes; run it beside the
/// [`Watchdog`](crate::engine::Watchdog), and drop it with the mutex.
pub async fn run_failover_tasks<E: Env>(servers: Arc<Servers<E>>) {
    let mut proofs = Vec::new();
    let mut questions = Vec::new();
    poll_fn::<(), _>(|cx| {
        servers.inbox().failover_tasks.add(cx.waker());
        for node in servers.nodes() {
            let Some(eras) = node.eras() else { continue };
            if let Some((failover, until)) = eras.proof.take_job() {
                proofs.push(Box::pin(prove(node.clone(), failover, until)));
            }
            if let Some(asked) = eras.address.as_ref().and_then(|watch| watch.take_question()) {
                questions.push(Box::pin(ask_address(node.clone(), asked)));
            }
        }
        proofs.retain_mut(|proof| proof.as_mut().poll(cx).is_pending());
        questions.retain_mut(|question| question.as_mut().poll(cx).is_pending());
        Poll::Pending
    })
    .await;
}
