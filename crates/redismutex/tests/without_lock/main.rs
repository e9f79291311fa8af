//! The table of docs/concepts/pause.md, on real servers: work runs without its lock in
//! exactly the cells that the manual names.
//!
//! A deployment goes through one state after another, and the cells of a state run concurrently.
//! It has a process of its own, because the clients of a process share one reactor thread.
//! `ONLY=Full,Slow` selects states, and `--nocapture` shows the time of each.

#![cfg(all(unix, feature = "tokio", feature = "tls-rustls"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod calls;
#[path = "../support/certificates.rs"]
mod certificates;
mod deployment;
mod manual;
mod stalls;
mod states;

use calls::{Api, Caller, Cell};
use deployment::{Deployment, Topology};
use manual::Outcome;
use redismutex_testkit::{BEYOND_PATIENCE, Flavor, child};
use stalls::Stalls;
use states::State;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

const STATES_PER_DEPLOYMENT: usize = 7;
/// "Has been back for 3 s".
const BACK_FOR: Duration = Duration::from_secs(3);

/// Runs `step` for all callers at the same time.
fn for_each<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    runtime: &Runtime,
    callers: &[Arc<Caller>],
    step: impl Fn(Arc<Caller>) -> F,
) -> Vec<T> {
    runtime.block_on(async {
        callers.iter().cloned().map(step).collect::<JoinSet<_>>().join_all().await
    })
}

fn play(runtime: &Runtime, deployment: &Deployment, state: State) -> (Vec<Cell>, Stalls) {
    let callers = Caller::all(deployment, state);
    // The callers have the default time limits. On a busy machine, their TLS handshakes would make
    // each other time out, again and again.
    for caller in &callers {
        runtime.block_on(caller.warm_up());
    }
    let mut entered = state.enter(deployment);
    if state.is_return() {
        for_each(runtime, &callers, Caller::meet_outage);
        entered.end_outage(deployment);
    }
    let (cells, stalls) = Stalls::during(deployment.through_relays(), state.round_trip(), || {
        if state.is_return() {
            let until = Instant::now() + BACK_FOR;
            for_each(runtime, &callers, |caller| caller.go_on_until(until));
        }
        for_each(runtime, &callers, Caller::play)
    });
    state.leave(deployment, entered);
    (cells.into_iter().flatten().collect(), stalls)
}

/// The manual's table is for `"run"`. docs/concepts/pause.md says how `"compute"`
/// differs.
fn is_as_documented(topology: Topology, state: State, cell: &Cell) -> bool {
    match (cell.api, state) {
        (Api::Compute, State::WrongLogin(_)) if cell.has_logged_in => {
            // A cluster's client may turn to a node at which its login has never worked.
            let may_fail = topology == Topology::Cluster;
            cell.outcome == Outcome::Runs || (may_fail && cell.outcome == Outcome::Error)
        }
        // That depends on whether the call has needed the node that is down.
        (Api::Compute, State::WrongLogin(Some(_)) | State::WrongSentinelLogin(Some(_))) => {
            matches!(cell.outcome, Outcome::Runs | Outcome::Error)
        }
        _ => cell.outcome == manual::outcome(state.row(), cell.lock),
    }
}

fn verdict(topology: Topology, state: State, cell: &Cell, stalls: &Stalls) -> &'static str {
    if is_as_documented(topology, state, cell) {
        "right"
    } else if cell.outcome == Outcome::Runs && stalls.may_be_silence(&cell.time) {
        "excused"
    } else {
        "wrong"
    }
}

/// The topology and the states of each deployment.
fn plans() -> Vec<(Topology, Vec<State>)> {
    let only = std::env::var("ONLY").unwrap_or_default();
    let is_selected = |state: &State| only.split(',').any(|it| format!("{state:?}").contains(it));
    let mut plans = Vec::new();
    for topology in Topology::ALL {
        let states = State::ALL.into_iter().filter(is_selected).filter(|it| it.exists_on(topology));
        // A pause does not end, and the clients of an earlier state could prevent it.
        let (paused, passing): (Vec<_>, Vec<_>) = states.partition(|it| *it == State::Paused);
        plans.push((topology, paused));
        // Deployments mostly wait, so several share the states. More would stall each other.
        let count = passing.len().div_ceil(STATES_PER_DEPLOYMENT);
        for first in 0..count {
            plans.push((topology, passing.iter().copied().skip(first).step_by(count).collect()));
        }
    }
    plans.retain(|(_, states)| !states.is_empty());
    plans
}

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    let Some(role) = child::role() else { return };
    let (topology, states) = plans().swap_remove(role.parse().unwrap());
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _context = runtime.enter();
    let deployment = Deployment::start(topology);
    runtime.block_on(calls::take_busy_locks(&deployment));
    for state in states {
        let began = Instant::now();
        let (cells, stalls) = play(&runtime, &deployment, state);
        eprintln!("{state:?}, {topology:?}: {:.1?}", began.elapsed());
        for cell in cells {
            let verdict = verdict(topology, state, &cell, &stalls);
            child::say(&format!("{verdict}: {state:?}, {topology:?}, {cell}"));
        }
    }
    drop(deployment);
    child::say("done");
}

#[test]
fn each_row_of_the_manual_has_a_state() {
    let mut played = State::ALL.map(State::row).to_vec();
    let mut rows: Vec<_> = manual::rows().map(|row| row[0]).collect();
    played.sort_unstable();
    played.dedup();
    rows.sort_unstable();
    assert_eq!(played, rows);
}

mod timed {
    use super::*;

    #[test]
    fn work_runs_without_its_lock_in_exactly_the_cells_of_the_manual() {
        // The other servers of the tests are built without TLS.
        let Some(_) = Flavor::Redis70.find_or_say("the table of optional locks") else { return };
        let start = |plan: usize| child::spawn("worker", &plan.to_string(), &[]);
        let workers: Vec<_> = (0..plans().len()).map(start).collect();
        let failed = workers.iter().filter(|it| !it.heard("done", BEYOND_PATIENCE)).count();
        let cells: Vec<_> = workers.iter().flat_map(child::Process::said).collect();
        let [right, excused, wrong] = ["right", "excused", "wrong"].map(|verdict| {
            cells.iter().filter(|it| it.starts_with(verdict)).cloned().collect::<Vec<_>>()
        });
        println!(
            "{} right, {} excused by a stall:\n{}",
            right.len(),
            excused.len(),
            excused.join("\n")
        );
        assert!(wrong.is_empty(), "{} differ from the manual:\n{}", wrong.len(), wrong.join("\n"));
        assert_eq!(failed, 0, "see above why these workers have failed");
        assert!(right.len() > excused.len(), "the machine has stalled too often to show anything");
    }
}
