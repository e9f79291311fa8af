//! A primary behind one address that is cut off or replaced, with a plain URL.

use redismutex_simulation::{
    Caller, Clients, FaultMix, FreedBacklog, Gap, Links, Name, Partition, Plan, Replicas, Tally,
    mutant, play_ordinary_events, play_proof_behind_address, run, wrong_steps,
};
use std::collections::BTreeSet;
use std::time::Duration;

fn has_two_holders(cell: Partition) -> bool {
    cell.play(None).verdict.is_some_and(|it| it.starts_with("P15"))
}

/// Whether one holder is promised whatever the caller does, unless a holder restores its lock.
fn is_promised(cell: &Partition) -> bool {
    let is_seen = cell.links == Links::FallSilent && cell.caller != Caller::LongIdle;
    match (cell.name, cell.replicas) {
        (_, Replicas::LosesBoth) if is_seen => true,
        _ if cell.caller == Caller::AgainstRestored => false,
        (_, Replicas::KeepsOneOfTwo) if cell.clients == Clients::AreDivided => false,
        _ if cell.clients == Clients::AreDivided && !is_seen => false,
        (Name::Moves, _) => true,
        (Name::MovesAfterCache, _) => is_seen || cell.caller != Caller::NewAtPromotion,
        (Name::Fails, Replicas::LosesOnlyOne) => is_seen,
        (Name::Stays | Name::Fails, _) => false,
    }
}

#[test]
fn replaced_primary_has_a_second_holder_only_in_the_known_gaps() {
    let mut gaps = BTreeSet::new();
    let mut failures = Vec::new();
    for cell in Partition::all() {
        let outcome = cell.play(None);
        if outcome.verdict.is_some() || (outcome.gap.is_some() && is_promised(&cell)) {
            failures.push((cell, outcome.verdict, outcome.gap));
        }
        gaps.extend(outcome.gap);
    }
    if let Some((first, ..)) = failures.first() {
        panic!("{}\n{} cells fail: {failures:?}", first.traced().trace, failures.len());
    }
    let known = [
        Gap::AddressStays,
        Gap::MoveIsUnreachable,
        Gap::RestoredLock,
        Gap::NoTrace,
        Gap::NewProcess,
    ];
    assert_eq!(gaps, known.into(), "the judge has an excuse that it does not need");
}

#[test]
fn replaced_primary_grants_twice_with_acknowledged_by_zero() {
    let isolated = Partition { ignores_replicas: true, ..Partition::ISOLATED_HOLDER };
    assert!(has_two_holders(isolated));
    assert!(has_two_holders(Partition {
        name: Name::Moves,
        clients: Clients::ReachAll,
        ..isolated
    }));
}

/// The former primary counts for up to 4 s after the cut.
#[test]
fn restored_lock_has_a_rival_if_its_lease_ends_before_the_stop() {
    let quick = Partition {
        caller: Caller::AgainstRestored,
        promoted_after: Duration::from_millis(500),
        ..Partition::ISOLATED_HOLDER
    };
    assert!(has_two_holders(Partition { lease: Duration::from_secs(2), ..quick }));
    assert_eq!(Partition { lease: Duration::from_secs(4), ..quick }.play(None).verdict, None);
}

#[test]
fn ordinary_events_stop_no_lock() {
    let verdicts = play_ordinary_events(None).filter_map(|(name, it)| Some((name, it.verdict?)));
    assert_eq!(verdicts.collect::<Vec<_>>(), []);
}

#[test]
fn simulated_partitions_behind_an_address_keep_every_promise() {
    let plans = (0..).map(|seed| Plan::of(seed).under(FaultMix::Failovers));
    let mut all = Tally::default();
    for plan in plans.filter(Plan::has_isolations).take(12) {
        let outcome = run(&plan);
        let again = format!("cargo xtask slow simulate --weather failovers --seed {}", plan.seed);
        assert_eq!(outcome.verdict, None, "{again}");
        all.add(&outcome.tally);
    }
    assert!(all.splits > 10 && all.stops > 10 && all.questions > 10, "{all:?}");
    assert!(all.acquisitions > 200, "{all:?}");
}

/// The mutants of the core's source need `cargo xtask slow mutants`.
#[test]
fn mutants_of_the_rules_grant_twice_or_stop_needlessly() {
    for (name, promise) in [
        ("address: cut is not recorded", "P15"),
        ("address: question needs no look-up", "P15"),
        ("address: closed link counts as silent", "P10"),
    ] {
        let wrong = wrong_steps(mutant(name));
        assert!(wrong.iter().any(|(_, broken)| broken == promise), "`{name}`: {wrong:?}");
    }
}

#[test]
fn pause_without_the_time_for_the_move_grants_twice() {
    let cell = Partition {
        replicas: Replicas::LosesOnlyOne,
        name: Name::MovesAfterCache,
        ..Partition::ISOLATED_HOLDER
    };
    let verdict = cell.play(mutant("pause does not outlast the move of an address")).verdict;
    assert!(verdict.as_ref().is_some_and(|it| it.starts_with("P15")), "{verdict:?}");
}

/// The holder's renewals and questions have another phase in each run.
#[test]
fn proof_does_not_shorten_the_pause_of_an_earlier_failover() {
    let verdict = |seconds| play_proof_behind_address(Duration::from_secs(seconds)).verdict;
    assert_eq!((0..5).filter_map(verdict).collect::<Vec<_>>(), [""; 0]);
}

/// The verdicts of runs in which the holder's renewals and questions have different phases.
fn verdicts_of_freed_backlog(has_released_scripts: bool, excuses_nothing: bool) -> Vec<String> {
    let scene = |held_for| FreedBacklog { held_for, has_released_scripts, excuses_nothing };
    (0..5).map(Duration::from_secs).filter_map(|it| scene(it).play().verdict).collect()
}

#[test]
fn freed_backlog_does_not_shorten_the_pause() {
    let (has_released_scripts, excuses_nothing) = (false, true);
    assert_eq!(verdicts_of_freed_backlog(has_released_scripts, excuses_nothing), [""; 0]);
}

#[test]
fn freed_backlog_needs_its_excuse_with_the_last_release() {
    let verdicts = |excuses_nothing| verdicts_of_freed_backlog(true, excuses_nothing);
    let has_two_holders = verdicts(true).iter().any(|it| it.starts_with("P15"));
    assert!(has_two_holders, "delete `Gap::FreedBacklog`, and its sentence in the manual");
    assert_eq!(verdicts(false), [""; 0]);
}
