//! Old processes beside new ones, once the faults have stopped. Each random run ends so, and these
//! tests make sure that the comparison takes place.

use redismutex_simulation::{FaultMix, Plan, Tally, run};

fn recovered(weather: FaultMix, seeds: impl IntoIterator<Item = u64>) -> Tally {
    let mut all = Tally::default();
    for seed in seeds {
        let outcome = run(&Plan::of(seed).under(weather));
        let again = format!("cargo xtask slow simulate --weather {weather:?} --seed {seed}");
        assert_eq!(outcome.verdict, None, "{again}");
        all.add(&outcome.tally);
    }
    let excused = all.recoveries_after_pause + all.excused_first_calls;
    assert!(all.recoveries > 2 * excused, "{weather:?}: {all:?}");
    all
}

#[test]
fn simulated_old_clients_follow_a_cluster_to_new_addresses() {
    let has_names = |seed: &u64| Plan::of(*seed).under(FaultMix::Slots).has_changing_addresses();
    let all = recovered(FaultMix::Slots, (0..).filter(has_names).take(14));
    assert!(all.new_addresses > 5 && all.lost_servers > 25 && all.recoveries > 100, "{all:?}");
}

#[test]
fn simulated_old_clients_lock_while_dead_servers_stay_dead() {
    for weather in [FaultMix::Failovers, FaultMix::Quorum, FaultMix::Slots] {
        let all = recovered(weather, 0..2);
        assert!(all.lost_servers >= 2, "{weather:?}: {all:?}");
    }
}
