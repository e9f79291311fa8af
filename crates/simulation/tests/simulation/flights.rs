//! Single flight beside other locks on the same keys.

use redismutex_simulation::{Plan, Tally, hunt, mutant, run, wrong_steps};

#[test]
fn simulated_flights_return_no_invalidated_result() {
    let mut all = Tally::default();
    for seed in 76..90 {
        let outcome = run(&Plan::of(seed));
        assert_eq!(outcome.verdict, None, "cargo xtask slow simulate --seed {seed}");
        all.add(&outcome.tally);
    }
    assert!(all.computations > 100 && all.results > 100 && all.passed > 10, "{all:?}");
    assert!(all.invalidations > 100 && all.overtaken > 10 && all.faults() > 50, "{all:?}");
}

#[test]
fn replica_that_returns_a_result_undoes_an_invalidation() {
    let wrong = wrong_steps(mutant("replica is taken for a primary"));
    assert!(wrong.iter().any(|(_, promise)| promise == "flight"), "{wrong:?}");
}

#[test]
fn mistakes_in_the_scripts_of_flights_break_a_promise() {
    for (name, promise) in [
        ("store ignores the invalidation", "flight"),
        ("invalidation keeps the stored result", "flight"),
        ("oldest waiter of a flight computes", "P11"),
    ] {
        let kills = hunt(mutant(name).unwrap(), 1, 0..40);
        assert!(kills.broke(promise), "`{name}`: {kills:?}");
    }
}
