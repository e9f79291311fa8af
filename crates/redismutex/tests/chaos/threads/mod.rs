//! Many threads hold, wait and lead on one mutex while its servers fail. No call may hang.
//!
//! Each API has a process of its own, which a debugger can stop without stopping other tests.

mod callers;
mod calls;

use crate::dice::Dice;
use crate::setups::{ACKNOWLEDGED, Setup};
use crate::support::Kind;
use calls::Calls;
use redismutex_testkit::{PATIENCE, Rng, child, is_installed};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// One hash tag for each shard of a cluster.
const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];
/// A process says this once each of its threads has had a lock.
const LOCKING: &str = "locking";

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    match child::role().as_deref() {
        Some("async") => callers::run(Kind::Async),
        Some("blocking") => callers::run(Kind::Blocking),
        Some(_) => hang_in_a_call(),
        None => {}
    }
}

fn hang_in_a_call() {
    let (_sender, never) = std::sync::mpsc::channel::<()>();
    Calls::watched().within("nothing", Duration::from_millis(100), || never.recv().unwrap());
}

/// Strikes the servers of `topology` for `length`. `seed` chooses the faults, but not their timing.
fn run(topology: &str, length: Duration, seed: u64) {
    println!("{topology}, seed {seed}");
    let setup = Setup::named(topology);
    let mut dice = Dice::seeded(seed);
    let directory = tempfile::tempdir().unwrap();
    let healed = directory.path().join("healed");
    let roles = ["async", "blocking"];
    // With and without `acknowledged_by`, a request takes different mutexes.
    let plain_role = *dice.pick(&roles);
    let processes = roles.map(|role| {
        let urls = setup.urls().join(" ");
        let urls = if role == plain_role { urls.replace(ACKNOWLEDGED, "") } else { urls };
        let variables = [("URLS", &*urls), ("HEALED", healed.to_str().unwrap())];
        child::spawn("threads::worker", role, &variables)
    });
    for process in &processes {
        assert!(process.heard(LOCKING, PATIENCE), "{process:?} gets no locks");
    }
    let end = Instant::now() + length;
    setup.hand_over_shards(&TAGS);
    // At least one round, because the hand-over may use up the time on a busy machine.
    loop {
        // The next faults come during the failover pause, or after it.
        thread::sleep(Duration::from_millis(dice.below(5000)));
        setup.strike_together(&TAGS, &mut dice);
        if Instant::now() >= end {
            break;
        }
    }
    fs::write(healed, "").unwrap();
    for process in &processes {
        let status = process.wait(PATIENCE * 4);
        let said = process.said().join("\n");
        assert!(status.is_some_and(|it| it.success()), "{process:?}: {status:?}\n{said}");
        println!("{process:?}: {said}");
    }
}

#[test]
fn no_call_hangs_while_shards_fail_over() {
    run("cluster", Duration::from_secs(15), 1);
}

#[test]
#[ignore = "takes CHAOS_SECONDS, a minute unless set: cargo xtask slow chaos --threads"]
fn no_call_hangs_for_long() {
    let topology = env::var("CHAOS_TOPOLOGY").unwrap_or_else(|_| "cluster".to_owned());
    let seed = env::var("CHAOS_SEED").map_or_else(|_| Rng::any().seed(), |it| it.parse().unwrap());
    run(&topology, crate::seconds(), seed);
}

/// The control.
#[test]
fn a_call_that_hangs_is_found_out() {
    let process = child::spawn("threads::worker", "hanging", &[]);
    assert!(!process.wait(PATIENCE * 4).unwrap().success());
    let said = process.said().join("\n");
    assert!(said.contains("nothing has not returned"), "{said}");
    if cfg!(target_os = "linux") && is_installed("gdb") {
        assert!(said.contains("hang_in_a_call"), "{said}");
    }
}
