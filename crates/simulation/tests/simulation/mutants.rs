//! Mistakes made on purpose, a few of them. All: `cargo xtask slow mutants`.

use redismutex_simulation::{hunt, mutant, mutants, write_copy, wrong_share_steps, wrong_steps};
use std::path::Path;
use std::process::Command;

/// No mutant that is tried here needs more runs.
const MOST_RUNS: u64 = 40;

#[test]
fn every_mutant_stands_in_the_source_of_today() {
    let stale: Vec<_> = mutants().filter_map(|it| it.check().err()).collect();
    assert!(stale.is_empty(), "the source has changed, so must these mutants: {stale:#?}");
    assert!(mutants().count() >= 40);
}

#[test]
fn every_mutant_of_the_source_compiles() {
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("mutants");
    write_copy(&copy).unwrap();
    let mut check = Command::new(env!("CARGO"));
    check.args(["check", "--offline", "-p", "redismutex-core", "--target-dir", "target"]);
    let output = check.env("RUSTFLAGS", "-Awarnings").current_dir(copy).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_promise_names_a_mutant_that_exists() {
    let page = include_str!("../../../../docs/reference/guarantees.md");
    let table = include_str!("../../../../docs/internals/promises.md");
    let promises: Vec<_> = page.split("\n**P").skip(1).collect();
    assert!(promises.len() >= 16);
    for promise in promises {
        let title = format!("P{}", promise.split(' ').next().unwrap());
        // | promise | tests | mutants |
        let row = table.lines().find(|line| line.starts_with(&format!("| {title} |")));
        let row = row.unwrap_or_else(|| panic!("{title} has no row in the table of tests"));
        let names = row.split('|').nth(3).unwrap_or_default().trim();
        for name in names.split(", ").map(|name| name.trim_matches('*')) {
            assert!(mutant(name).is_some(), "{title}: there is no mutant `{name}`");
        }
    }
}

#[test]
fn server_that_may_have_forgotten_grants_takes_the_right_steps() {
    assert_eq!(wrong_steps(None), []);
    let seldom_met = [
        "lock is handed on while the server pauses",
        "own token is granted while the server pauses",
        "holder comes back after it has released",
        "forgotten holder comes back after the server has resumed",
        "holder shows itself before replicas confirm the history",
        "promoted server without any record grants at once",
        "era record of another history counts",
        "client that knew the server before is not heeded",
        "server pauses for its own client's longest lease only",
        "holder takes away a vote that was given to another",
        "holder that has shown itself to a voter is enough",
        "lock is taken over while the server pauses",
        "server heeds only those who come first",
        "slot does not pause with its server",
        "server pauses in the history that its client names",
        "uptime is rounded up",
        "uptime counts for a replica that restarted as a primary",
        "uptime counts where a replica masks the promotion",
        "slot leaves its pause behind when it moves",
        "server forgets its pause when it gets a slot",
        "longer lease does not lengthen the pause",
        "new primary relies on the longest lease in its record",
        "renewal of a longer lease writes nothing",
        "holder is restored without comparing fences",
        "release leaves its fence plus one",
        "release leaves its mark over another holder's record",
        "own record is refused after the server has resumed",
        "replica returns to the old primary",
        "check is credited to a later write",
        "client that knew another heir is not heeded",
        "proof ends the own pause of a slot",
        "primary that was a replica counts as never replaced",
        "restarted primary counts as the same process",
        "new id turns a pristine record into a pause",
        "proof has no byte count of the former primary",
        "proof does not end the pause",
        "slot grants at once under an id that its client missed",
        "first entry stays beside its replacement",
        "waiter that gives up leaves its first entry",
        "end of a run restores no record",
        "former holder restores a run",
        "restored run replaces a later one",
        "restored run replaces a success",
        "server that ran beside the old one pauses from its start",
        "pause does not outlast the move of an address",
        "wait is not recorded",
        "old wait makes a young successor wait",
        "longer wait does not extend the recorded one",
        "shorter wait cuts the recorded one",
        "recorded wait never becomes a full pause",
        "era record with an unknown field counts as missing",
        "rewritten record loses its unknown fields",
    ];
    for name in seldom_met {
        assert!(!wrong_steps(mutant(name)).is_empty(), "`{name}` shows in no step");
    }
}

#[test]
fn primary_that_is_confirmed_too_easily_grants_twice() {
    for name in [
        "one replica confirms the primary",
        "isolated Sentinel confirms the primary",
        "Sentinel confirms for its own down-after",
        "restarted Sentinel confirms the primary",
        "Sentinel confirms before a hello",
        "Sentinel confirms after an old hello",
        "Sentinel confirms at its first reading",
    ] {
        let wrong = wrong_steps(mutant(name));
        assert!(wrong.iter().any(|(_, promise)| promise == "P15"), "`{name}`: {wrong:?}");
    }
}

#[test]
fn fence_that_is_not_carried_falls_on_a_quorum() {
    for name in ["release carries no fence", "shortening carries no fence"] {
        let wrong = wrong_steps(mutant(name));
        assert!(wrong.iter().any(|(_, promise)| promise == "P8"), "`{name}`: {wrong:?}");
    }
}

#[test]
fn every_mutant_of_shares_takes_a_wrong_step() {
    for mutant in mutants().filter(|it| it.needs_shares) {
        assert!(!wrong_share_steps(mutant).is_empty(), "`{}` shows in no step", mutant.name);
    }
}

#[test]
fn mutants_of_scripts_and_world_are_found_out() {
    let quick = [
        "release compares no token",
        "release hands the lock to nobody",
        "acquire overtakes the queue",
        "lock is handed to the dead",
        "lock is handed to a vanished host after its block time",
        "own lock counts as somebody else's",
        "hand-off lasts for less than was asked",
        "release without waiters deletes nothing",
        "grant forgets the last fence",
        "no timer watches the deadline",
        "silence is success",
        "server grants while it pauses",
        "holder is not restored",
        "bare lock is restored as in a block",
        "lock that was given away keeps its owner token",
    ];
    for name in quick {
        let mutant = mutant(name).expect("there is such a mutant");
        assert!(
            !hunt(mutant, 1, 0..MOST_RUNS).is_alive(),
            "`{name}` broke no promise in {MOST_RUNS} runs"
        );
    }
}
