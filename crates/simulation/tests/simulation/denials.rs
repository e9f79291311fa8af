//! Servers that deny a command or some keys, so that clients fall back or lose the pause.

use redismutex_simulation::{FaultMix, Plan, Tally, play_denial, run};
use redismutex_testkit::Denial;

#[test]
fn restart_under_a_denial_leaves_one_holder_if_the_url_asks_for_safety() {
    let mut failures = Vec::new();
    for denial in Denial::ALL {
        let falls_back = [Denial::Time, Denial::CompanionKeys].contains(&denial);
        for (scene, outcome) in play_denial(denial, None) {
            let Tally { fallback_grants, withheld_by_script, withheld_by_reads, .. } =
                outcome.tally;
            let withheld = match denial {
                // `withheld.lua` needs both.
                Denial::Time | Denial::Eval => withheld_by_reads,
                _ => withheld_by_script,
            };
            if let Some(verdict) = outcome.verdict {
                failures.push(format!("{scene}: {verdict}"));
            } else if withheld == 0 {
                failures.push(format!("{scene}: no client has waited"));
            } else if falls_back && fallback_grants == 0 {
                failures.push(format!("{scene}: no client has fallen back"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn simulated_denials_reach_the_weaker_script_and_the_wait_on_each_topology() {
    for weather in [FaultMix::Restarts, FaultMix::Failovers, FaultMix::Slots, FaultMix::Quorum] {
        let plans = (0..).map(|seed| Plan::of(seed).under(weather));
        let mut all = Tally::default();
        for plan in plans.filter(Plan::has_denials).take(11) {
            let outcome = run(&plan);
            let again =
                format!("cargo xtask slow simulate --weather {weather:?} --seed {}", plan.seed);
            assert_eq!(outcome.verdict, None, "{again}");
            all.add(&outcome.tally);
        }
        let reached = [all.fallback_grants, all.withheld_by_script, all.withheld_by_reads];
        assert!(reached.iter().all(|count| *count > 10), "{weather:?}: {all:?}");
    }
}

/// Every voter denies the extension's script, and a round that ends early leaves that in doubt.
#[test]
fn extension_ends_although_only_renewals_succeed() {
    let outcome = run(&Plan::of(102).under(FaultMix::Quorum));
    assert_eq!(outcome.verdict, None, "cargo xtask slow simulate --weather Quorum --seed 102");
    assert!(outcome.tally.denied > 0);
}
