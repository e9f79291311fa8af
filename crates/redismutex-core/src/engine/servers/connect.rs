//! Connects to the servers of a mutex in advance.

use super::Servers;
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
use std::sync::atomic::Ordering;
use std::task::Poll;

/// How a voter counts that refuses a setting other than the login, such as the database.
#[derive(Clone, Copy)]
enum ConnectMode {
    /// Its fault is the error, so that a mistake in one URL shows when the program starts.
    First,
    /// It only has no vote, so that it cannot end a program that is running.
    Later,
}

impl<E: Env> Servers<E> {
    /// Connects to all servers, or to a majority of a quorum, so that errors are reported now.
    ///
    /// # Errors
    /// Too few servers can be reached or accept the login, or two voters are the same server. At
    /// first, it is also an error that any server refuses another setting.
    pub async fn connect(&self) -> Result<(), Fault> {
        let has_started = self.has_started.load(Ordering::Relaxed);
        let mode = if has_started { ConnectMode::Later } else { ConnectMode::First };
        let outcome = connect(&self.env, &self.voters, mode).await;
        if outcome.as_ref().err().is_none_or(Fault::may_pass) {
            self.has_started.store(true, Ordering::Relaxed);
        }
        outcome
    }
}

async fn connect<E: Env>(env: &E, routes: &[Route<E>], mode: ConnectMode) -> Result<(), Fault> {
    connect_to_majority(env, routes, mode).await?;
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

/// A voter that refuses costs only its vote, so its fault is the error only if such faults alone
/// rule out a majority. [`ConnectMode::First`] is stricter.
async fn connect_to_majority<E: Env>(
    env: &E,
    routes: &[Route<E>],
    mode: ConnectMode,
) -> Result<(), Fault> {
    let mut attempts: Vec<_> = routes.iter().map(|voter| Box::pin(voter.connect())).collect();
    let voters = routes.len();
    let majority = quorum::majority(voters);
    let mut connected = 0;
    let mut faults = Vec::new();
    let mut sleep = None;
    poll_fn(|cx| {
        attempts.retain_mut(|attempt| {
            let Poll::Ready(outcome) = attempt.as_mut().poll(cx) else { return true };
            match outcome {
                Ok(()) => connected += 1,
                Err(fault) => faults.push(fault),
            }
            false
        });
        if let Some(fault) = decisive_refusal(&faults, voters, mode) {
            return Poll::Ready(Err(fault.clone()));
        }
        match (connected >= majority, attempts.is_empty()) {
            (true, true) => Poll::Ready(Ok(())),
            (true, false) => {
                let until = env.now() + env.limits().last_voters();
                let sleep = sleep.get_or_insert_with(|| env.sleep_until(until));
                Pin::new(sleep).poll(cx).map(Ok)
            }
            (false, true) => Poll::Ready(Err(unreachable(connected, voters, &faults))),
            (false, false) => Poll::Pending,
        }
    })
    .await
}

/// The permanent fault that ends the attempt, whatever the other voters do.
fn decisive_refusal(faults: &[Fault], voters: usize, mode: ConnectMode) -> Option<&Fault> {
    let mut refusals = faults.iter().filter(|fault| !fault.may_pass());
    if quorum::is_wrong_for_quorum(refusals.clone().count(), voters) {
        return refusals.next_back();
    }
    match mode {
        ConnectMode::First => refusals.find(|fault| !fault.is_auth_failure()),
        ConnectMode::Later => None,
    }
}

/// The fault that names every voter that has failed. It has the class and the code of an outage,
/// unless wrong settings alone rule out a majority.
fn unreachable(reached: usize, voters: usize, faults: &[Fault]) -> Fault {
    if voters == 1 {
        return faults[0].clone();
    }
    let wrong = faults.iter().filter(|fault| fault.is_wrong_setting()).count();
    let is_wrong = quorum::is_wrong_for_quorum(wrong, voters);
    // Permanent faults are too few to decide, or `decisive_refusal` would have returned one.
    let decides = |fault: &&Fault| fault.may_pass() && fault.is_wrong_setting() == is_wrong;
    let deciding = faults.iter().find(decides).unwrap_or(&faults[0]);
    let summary = quorum::too_few(reached, voters, "can be reached");
    deciding.clone().reworded(summary).with_causes(quorum::in_order(faults.iter()))
}
