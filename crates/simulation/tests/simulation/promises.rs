//! What the gate runs of the simulation. Many seeds: `cargo xtask slow simulate`.

use redismutex_simulation::{FaultMix, Outcome, Plan, Tally, hold_over_slow_link, run, traced};
use std::time::Duration;

/// Panics with all that there is to know where a promise is broken.
fn sound(plan: &Plan) -> Tally {
    let Outcome { verdict, tally, .. } = run(plan);
    if verdict.is_some() {
        let Outcome { verdict, trace, .. } = traced(plan, 300);
        let verdict = verdict.unwrap_or_else(|| "a run that is not repeatable".to_owned());
        let seed = plan.seed;
        panic!("{trace}\nseed {seed}: {verdict}\nagain: cargo xtask slow simulate --seed {seed}");
    }
    tally
}

/// The plan of a seed that is kept for its order of events, which a reading would change.
fn recorded(seed: u64) -> Plan {
    Plan::of(seed).ignoring_replicas()
}

#[test]
fn simulated_processes_keep_every_promise() {
    let mut all = Tally::default();
    (0..18).for_each(|seed| all.add(&sound(&Plan::of(seed))));
    // In these two, an extension is executed after its caller has stopped waiting.
    [31_922, 70_000_615].into_iter().for_each(|seed| all.add(&sound(&recorded(seed))));
    assert!(all.acquisitions > 500 && all.by_message > 200 && all.crashes > 10, "{all:?}");
    assert!(all.joined > 10 && all.downgrades > 0, "{all:?}");
}

#[test]
fn judge_allows_the_pause_of_a_slot_that_moves_on_from_a_young_server() {
    assert!(sound(&recorded(535)).moves >= 2);
}

#[test]
fn judge_allows_a_waiter_to_sleep_through_a_plain_del() {
    assert!(sound(&recorded(1010)).acquisitions > 0);
}

#[test]
fn simulated_hosts_that_vanish_get_no_lock_after_their_block_time() {
    let mut all = Tally::default();
    (0..6).for_each(|seed| all.add(&sound(&Plan::of(seed).under(FaultMix::Vanishing))));
    assert!(all.crashes > 10 && all.overdue > 10, "{all:?}");
    assert!(all.released_scripts > 10, "{all:?}");
}

#[test]
fn simulated_calls_get_all_keys_or_none_without_deadlock() {
    let mut all = Tally::default();
    (28..34).for_each(|seed| all.add(&sound(&Plan::of(seed))));
    assert!(all.several_keys > 10, "{all:?}");
}

#[test]
fn copies_of_one_process_do_not_release_each_others_grants() {
    let mut all = Tally::default();
    (0..8).for_each(|seed| all.add(&sound(&Plan::of(seed).under(FaultMix::Calm).with_copies())));
    assert!(all.by_message > 100, "{all:?}");
}

#[test]
fn same_seed_is_the_same_run() {
    for seed in 0..2 {
        let (first, second) = (traced(&Plan::of(seed), 1_000), traced(&Plan::of(seed), 1_000));
        assert!(first.trace == second.trace, "seed {seed}");
        assert_eq!(first.tally.events, run(&Plan::of(seed)).tally.events, "seed {seed}, untraced");
    }
}

#[test]
fn lease_three_round_trips_long_is_kept() {
    let [one_way, expiry, time] = [430, 3000, 7000].map(Duration::from_millis);
    let hold = hold_over_slow_link(one_way, expiry, time).unwrap();
    assert!(hold.is_kept && hold.is_released, "{hold:?}");
}

/// The lease is over before a second connection is open and has brought a renewal there and back.
#[test]
fn short_lease_is_kept_over_a_long_way() {
    let [one_way, expiry, time] = [350, 3000, 3500].map(Duration::from_millis);
    let hold = hold_over_slow_link(one_way, expiry, time).unwrap();
    assert!(hold.is_kept && hold.is_released && hold.connections <= 3, "{hold:?}");
}

/// In these runs, a first grant arrives after its lease, and its caller then queues and gives up.
#[test]
fn caller_whose_first_grant_comes_too_late_counts_as_a_waiter() {
    for seed in [10823, 11049] {
        sound(&recorded(seed));
    }
}

/// A restarted primary gets its first replica between a holder's era check and its restore.
#[test]
fn release_survives_a_second_change_of_the_replication_id() {
    sound(&recorded(10664));
}
