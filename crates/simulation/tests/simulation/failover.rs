//! Failovers that forget the last grants. Many: `cargo xtask slow simulate --failovers N`.

use redismutex_simulation::{
    Condition, FaultMix, FiveServers, Plan, Tally, do_without, mutant, play_late_client, run,
};
use std::time::Duration;

/// No condition that is dropped here needs more runs to be missed.
const MOST_RUNS: u64 = 60;

/// Runs seeds, each of which keeps every promise.
fn sound(weather: FaultMix, seeds: impl IntoIterator<Item = u64>) -> Tally {
    let mut all = Tally::default();
    for seed in seeds {
        let outcome = run(&Plan::of(seed).under(weather));
        let again = format!("cargo xtask slow simulate --weather {weather:?} --seed {seed}");
        assert_eq!(outcome.verdict, None, "{again}");
        all.add(&outcome.tally);
    }
    all
}

#[test]
fn simulated_quorums_keep_locks_exclusive() {
    let all = sound(FaultMix::Quorum, 0..6);
    assert!(all.restarts > 10 && all.acquisitions > 200, "{all:?}");
}

#[test]
fn simulated_restarts_keep_locks_exclusive_and_alive() {
    let all = sound(FaultMix::Restarts, 0..8);
    assert!(all.restarts > 50 && all.acquisitions > 500 && all.joined > 10, "{all:?}");
}

#[test]
fn simulated_restarts_need_no_excuse_with_default_settings() {
    let has_defaults = |seed: &u64| Plan::of(*seed).under(FaultMix::Restarts).has_defaults();
    let all = sound(FaultMix::Restarts, (0..).filter(has_defaults).take(24));
    assert!(all.restarts > 50 && all.acquisitions > 500, "{all:?}");
    assert_eq!(all.excused_overlaps, 0);
    assert!(all.released_scripts > 10, "{all:?}");
}

#[test]
fn simulated_slots_keep_locks_exclusive_and_alive_while_they_move() {
    let all = sound(FaultMix::Slots, (0..12).chain([22]));
    assert!(all.moves > 50 && all.failovers > 5 && all.acquisitions > 500, "{all:?}");
    assert!(all.proved > 0 && all.joined > 10 && all.acknowledged > 0, "{all:?}");
}

#[test]
fn simulated_failovers_keep_locks_exclusive_and_alive() {
    let all = sound(FaultMix::Failovers, 0..40);
    assert!(all.failovers > 100 && all.acquisitions > 500 && all.by_message > 200, "{all:?}");
    assert!(all.planned > 10 && all.proved > 10, "{all:?}");
    assert!(all.released_scripts > 10, "{all:?}");
    let mixed = [all.long_acquisitions, all.outsider_acquisitions, all.joined];
    assert!(mixed.iter().all(|count| *count > 10), "{all:?}");
}

#[test]
fn simulated_new_clients_with_always_pause_need_no_excuse() {
    let mut all = Tally::default();
    for weather in [FaultMix::Restarts, FaultMix::Failovers, FaultMix::Slots, FaultMix::Quorum] {
        let always_pauses = |seed: &u64| Plan::of(*seed).under(weather).always_pauses();
        all.add(&sound(weather, (0..).filter(always_pauses).take(4)));
    }
    assert!(all.restarts > 50 && all.acquisitions > 200, "{all:?}");
    assert_eq!(all.excused_overlaps, 0);
}

#[test]
fn simulated_first_starts_keep_every_promise() {
    for weather in [FaultMix::Restarts, FaultMix::Failovers, FaultMix::Slots, FaultMix::Quorum] {
        let all = sound(weather, (0..).filter(|seed| Plan::of(*seed).starts_young()).take(4));
        assert!(all.acquisitions > 10, "{weather:?}: {all:?}");
    }
}

#[test]
fn simulated_partitions_keep_locks_exclusive_with_default_settings() {
    let has_splits = |seed: &u64| Plan::of(*seed).under(FaultMix::Failovers).has_splits();
    let all = sound(FaultMix::Failovers, (16..).filter(has_splits).take(8));
    assert!(all.splits > 10 && all.unconfirmed > 10 && all.acquisitions > 200, "{all:?}");
    assert!(all.released_scripts > 10, "{all:?}");
}

/// In these runs, the server is demoted and promoted again while the Sentinels are asked.
#[test]
fn failback_confirms_no_grant_from_before_the_demotion() {
    sound(FaultMix::Failovers, [1519, 2952]);
}

/// In this run, a handshake with the former primary ends after the client has moved on.
#[test]
fn late_handshake_does_not_lead_back_to_the_former_primary() {
    sound(FaultMix::Failovers, [9249]);
}

/// In this run, the release passes over a waiter's overdue entry, and serves its new one.
#[test]
fn waiter_with_two_entries_is_alive() {
    sound(FaultMix::Failovers, [21945]);
}

#[test]
fn simulated_late_clients_keep_locks_exclusive() {
    let is_late = |seed: &u64| Plan::of(*seed).under(FaultMix::Failovers).has_late_clients();
    let all = sound(FaultMix::Failovers, (0..).filter(is_late).take(8));
    assert!(all.late_clients > 0 && all.failovers > 50 && all.acquisitions > 100, "{all:?}");
}

#[test]
fn simulated_holders_of_a_token_alone_stay_exclusive() {
    use FaultMix::{Failovers, Quorum, Restarts, Rough, Slots};
    for weather in [Rough, Restarts, Failovers, Quorum, Slots] {
        let mut all = Tally::default();
        for seed in 190..196 {
            let outcome = run(&Plan::of(seed).under(weather));
            assert_eq!(outcome.verdict, None, "{weather:?}, seed {seed}");
            all.add(&outcome.tally);
        }
        assert!(all.token_extensions > 0, "{weather:?}: {all:?}");
    }
}

#[test]
fn simulated_timed_locks_stay_exclusive_and_are_restored_only_while_in_use() {
    for weather in [FaultMix::Restarts, FaultMix::Failovers, FaultMix::Quorum, FaultMix::Slots] {
        let mut all = Tally::default();
        for seed in 172..180 {
            let plan = match weather {
                // In other runs, a cluster seldom forgets a lock just before its heartbeat.
                FaultMix::Slots => Plan::lean(4 * seed + 3),
                _ => Plan::of(seed).under(weather),
            };
            let outcome = run(&plan.clone().with_timed_locks().with_shares());
            assert_eq!(outcome.verdict, None, "{weather:?}, seed {}", plan.seed);
            all.add(&outcome.tally);
        }
        assert!(all.block_restores > 0 && all.heartbeat_restores > 0, "{weather:?}: {all:?}");
        assert!(all.bare_restores > 0, "{weather:?}: {all:?}");
        assert!(all.joined > 0 || weather == FaultMix::Quorum, "{weather:?}: {all:?}");
    }
}

/// The pause is 3 s, and the first client comes up to 30 s after its end.
#[test]
fn first_client_outwaits_the_old_primary_whenever_it_comes() {
    for (seed, after) in (0..).zip((0..=33_000).step_by(500).map(Duration::from_millis)) {
        for acknowledged_by in [0, 1] {
            let verdict = play_late_client(seed, acknowledged_by, after).verdict;
            assert_eq!(verdict, None, "after {after:?}, acknowledged by {acknowledged_by}");
        }
    }
}

#[test]
fn five_servers_prove_a_planned_failover_and_no_lossy_one() {
    for seed in 0..32 {
        let scene = FiveServers { seed, has_plain_rival: seed & 1 > 0, mutant: None };
        let planned = scene.play_planned_failover();
        assert_eq!((planned.verdict, planned.tally.proved), (None, 1), "{scene:?}");
        let lossy = scene.play_two_failovers();
        assert_eq!((lossy.verdict, lossy.tally.proved), (None, 0), "{scene:?}");
    }
}

#[test]
fn five_servers_grant_twice_after_a_proof_with_too_few_replicas() {
    for (name, has_plain_rival) in
        [("former primary alone gives the proof", false), ("plain client proves for all", true)]
    {
        let scene = FiveServers { has_plain_rival, mutant: mutant(name), ..FiveServers::default() };
        let verdict = scene.play_two_failovers().verdict;
        assert!(verdict.as_ref().is_some_and(|it| it.contains("P15")), "`{name}`: {verdict:?}");
    }
}

#[test]
fn every_condition_of_failovers_is_necessary() {
    for condition in Condition::ALL.into_iter().chain(Condition::OF_SCENES) {
        // Another promise may be the first to go.
        let grants_twice = |runs| do_without(condition, runs, MOST_RUNS).broke("P15");
        assert!([1, 3, MOST_RUNS].into_iter().any(grants_twice), "without {condition:?}");
    }
}

#[test]
fn missing_vote_is_filled_and_never_left_behind() {
    use redismutex_simulation::{mutant, play_fills};
    let verdicts = |mutant| play_fills(mutant).into_iter().filter_map(|(_, it)| it.verdict);
    assert_eq!(verdicts(None).collect::<Vec<_>>(), [""; 0]);
    let mut broken = verdicts(mutant("fill yields to the fence of a failed try"));
    assert!(broken.any(|verdict| verdict.contains("was not filled")));
}
