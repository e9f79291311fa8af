//! Keys that leave a pause early, and the table of unequal leases.

use redismutex_simulation::{
    Fault, FaultMix, Mutant, MutationSite, Plan, Raise, Tally, Topology, UnequalCell, mutants,
    play_families, run,
};
use std::collections::BTreeMap;

fn failures(mutant: Option<&'static Mutant>) -> Vec<(&'static str, String)> {
    play_families(mutant).into_iter().filter_map(|(bug, it)| Some((bug, it.verdict?))).collect()
}

#[test]
fn key_opens_when_the_lost_leases_of_its_family_have_ended() {
    assert_eq!(failures(None), []);
}

#[test]
fn each_mutant_of_the_scripts_fails_a_scene() {
    let is_script = |it: &&Mutant| matches!(it.place, MutationSite::Script(_));
    for mutant in mutants().filter(is_script).filter(|it| it.name.starts_with("family: ")) {
        assert_ne!(failures(Some(mutant)), [], "{}", mutant.name);
    }
}

#[test]
fn simulated_fleets_with_unequal_leases_keep_every_promise() {
    for weather in [FaultMix::Failovers, FaultMix::Restarts] {
        let mut all = Tally::default();
        for seed in 0..5 {
            let outcome = run(&Plan::of(seed).under(weather).with_unequal_leases());
            let again =
                format!("cargo xtask slow simulate --unequal --weather {weather:?} --seed {seed}");
            assert_eq!(outcome.verdict, None, "{again}");
            all.add(&outcome.tally);
        }
        assert!(all.restarts + all.failovers > 5 && all.acquisitions > 50, "{all:?}");
        assert!(all.released_scripts > 10 && all.token_extensions > 0, "{all:?}");
    }
}

/// With `--nocapture`, this prints the counts that the manual has.
#[test]
fn no_topology_has_more_cells_with_two_holders_than_the_last_release() {
    let mut counts = BTreeMap::<_, [usize; 3]>::new();
    for cell in UnequalCell::all() {
        let [before, now] = [true, false].map(|is_released| {
            cell.has_two_holders(is_released).unwrap_or_else(|why| panic!("{cell:?}: {why}"))
        });
        let is_listed = cell.raise == Raise::New && cell.fault == Fault::Crash;
        assert!(!now || before || is_listed, "{cell:?} has got two holders");
        let [cells, two_before, two_now] = counts.entry((cell.topology, cell.raise)).or_default();
        *cells += 1;
        *two_before += usize::from(before);
        *two_now += usize::from(now);
    }
    println!("cells, with two holders in the last release, and now: {counts:?}");
    for topology in [Topology::Single, Topology::OneAddress, Topology::Sentinel] {
        let [old, new] = [Raise::Old, Raise::New].map(|raise| counts[&(topology, raise)]);
        assert!(old[2] + new[2] <= old[1] + new[1], "{topology:?}");
    }
}
