//! Connects to the servers of a mutex in advance.

use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::servers::quorum::refused_login::warn_of_refused_logins;
use crate::engine::servers::quorum::same_server::find_duplicate;
use crate::engine::transport::node::Node;
use crate::engine::transport::route::Route;
use crate::protocol::Fault;
use crate::quorum;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

pub(super) async fn connect<E: Env>(env: &E, routes: &[Route<E>]) -> Result<(), Fault> {
    connect_to_majority(env, routes).await?;
    let mut connected: Vec<_> = Vec::new();
    for voter in routes {
        let open = |node: &Arc<Node<E>>| Some((node.clone(), node.current(Lane::Callers)?));
        // The servers of one cluster have one vote together.
        let Some(open) = voter.nodes().iter().find_map(open) else { continue };
        connected.push(open);
        find_duplicate(&connected).map_or(Ok(()), Err)?;
    }
    if routes.len() > 1 {
        warn_of_refused_logins(routes);
    }
    Ok(())
}

/// A refused login costs only one vote, but is the error whenever no majority connects. Any other
/// permanent fault is an error at once.
async fn connect_to_majority<E: Env>(env: &E, routes: &[Route<E>]) -> Result<(), Fault> {
    let mut attempts: Vec<_> = routes.iter().map(|voter| Box::pin(voter.connect())).collect();
    let voters = routes.len();
    let majority = quorum::majority(voters);
    let mut connected = 0;
    let mut outages = Vec::new();
    let mut refused_login = None;
    let mut sleep = None;
    poll_fn(|cx| {
        let mut wrong_setting = None;
        attempts.retain_mut(|attempt| {
            let Poll::Ready(outcome) = attempt.as_mut().poll(cx) else { return true };
            match outcome {
                Ok(()) => connected += 1,
                Err(fault) if fault.may_pass() => outages.push(fault),
                Err(fault) if fault.is_auth_failure() => refused_login = Some(fault),
                Err(fault) => wrong_setting = Some(fault),
            }
            false
        });
        if let Some(fault) = wrong_setting {
            return Poll::Ready(Err(fault));
        }
        let may_have_majority = connected + attempts.len() >= majority;
        if !may_have_majority && let Some(fault) = refused_login.take() {
            return Poll::Ready(Err(fault));
        }
        match (connected >= majority, attempts.is_empty()) {
            (true, true) => Poll::Ready(Ok(())),
            (true, false) => {
                let until = env.now() + env.limits().last_voters();
                let sleep = sleep.get_or_insert_with(|| env.sleep_until(until));
                Pin::new(sleep).poll(cx).map(Ok)
            }
            (false, true) => {
                Poll::Ready(Err(unreachable(connected, voters, std::mem::take(&mut outages))))
            }
            (false, false) => Poll::Pending,
        }
    })
    .await
}

fn unreachable(reached: usize, voters: usize, mut faults: Vec<Fault>) -> Fault {
    if voters == 1 {
        return faults.swap_remove(0);
    }
    let summary = quorum::too_few(reached, voters, "can be reached");
    faults[0].clone().reworded(summary).with_causes(quorum::in_order(faults.iter()))
}
