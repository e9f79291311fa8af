//! Connects to the servers of a mutex in advance.

use crate::engine::connection::Lane;
use crate::engine::env::Env;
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
    Ok(())
}

async fn connect_to_majority<E: Env>(env: &E, routes: &[Route<E>]) -> Result<(), Fault> {
    let mut attempts: Vec<_> = routes.iter().map(|voter| Box::pin(voter.connect())).collect();
    let voters = routes.len();
    let mut faults = Vec::new();
    let mut sleep = None;
    poll_fn(|cx| {
        let mut refused = None;
        attempts.retain_mut(|attempt| match attempt.as_mut().poll(cx) {
            Poll::Pending => true,
            Poll::Ready(Ok(())) => false,
            Poll::Ready(Err(fault)) if !fault.may_pass() => {
                refused = Some(fault);
                false
            }
            Poll::Ready(Err(fault)) => {
                faults.push(fault);
                false
            }
        });
        let connected = voters - attempts.len() - faults.len();
        match refused {
            Some(fault) => Poll::Ready(Err(fault)),
            None if attempts.is_empty() && connected > voters / 2 => Poll::Ready(Ok(())),
            None if attempts.is_empty() => {
                Poll::Ready(Err(unreachable(connected, voters, std::mem::take(&mut faults))))
            }
            None if connected > voters / 2 => {
                let until = env.now() + env.limits().last_voters();
                let sleep = sleep.get_or_insert_with(|| env.sleep_until(until));
                Pin::new(sleep).poll(cx).map(Ok)
            }
            None => Poll::Pending,
        }
    })
    .await
}

fn unreachable(reached: usize, voters: usize, mut faults: Vec<Fault>) -> Fault {
    let message = quorum::too_few(reached, voters, "can be reached", faults.iter());
    let first = faults.swap_remove(0);
    if voters == 1 { first } else { Fault { message, ..first } }
}
