//! The driver for the user's own client beside the engine. Many seeds: `cargo xtask slow simulate
//! --weather external`.

use redismutex_simulation::{FaultMix, Plan, Tally, hunt, mutant, run};

#[test]
fn external_driver_keeps_its_promises_beside_the_engine() {
    let mut all = Tally::default();
    for seed in 0..10 {
        let outcome = run(&Plan::of(seed).under(FaultMix::External));
        assert_eq!(
            outcome.verdict, None,
            "cargo xtask slow simulate --weather external --seed {seed}"
        );
        all.add(&outcome.tally);
    }
    assert!(all.external_acquisitions > 100 && all.external_renewals > 100, "{all:?}");
    assert!(all.acquisitions > 100 && all.faults() > 50 && all.joined > 10, "{all:?}");
}

#[test]
fn mistakes_around_the_external_driver_break_a_promise() {
    for (name, promise) in
        [("external renewal never fails", "P1"), ("external cleanup is skipped", "P12")]
    {
        let kills = hunt(mutant(name).unwrap(), 3, 0..100);
        assert!(kills.broke(promise), "`{name}`: {kills:?}");
    }
}
