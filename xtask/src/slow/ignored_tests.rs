//! The slow checks that are Rust tests with `#[ignore]`, on real servers.

use std::process::Command;

use crate::run::{self, Result, cargo, root};
use crate::servers;

/// Kills holders and connections at random for `seconds`, and checks for overlapping holds. Then
/// tests `once`, in the library and the command line, for 200 periods while hosts are killed.
pub(super) fn chaos(seconds: u64) -> Result {
    run_selected(for_seconds(&mut test_binary("chaos"), FOR_LONG, seconds))?;
    run_selected(for_seconds(&mut test_binary("once"), "", seconds))?;
    run_selected(test_binary("requests").args(IGNORED))?;
    run_selected(test_binary("safety").args(IGNORED).arg("very_many_keys"))?;
    run_selected(test_binary("pause").args(IGNORED))?;
    run_selected(test_binary("jobs").args(IGNORED))
}

/// Checks that the command line ends a job in time on a busy host, and leaves no descendant.
pub(super) fn busy_host() -> Result {
    run_selected(test_binary("stopping").args(IGNORED).args(["process_tree::", "--test-threads=1"]))
}

/// Runs the chaos test for ten seconds, with an already built test `binary`.
pub(crate) fn short_chaos(binary: &mut Command) -> Result {
    run_selected(for_seconds(binary, FOR_LONG, 10))
}

/// Runs the chaos test while servers fail over, crash and stall.
pub(super) fn chaos_at(topology: &str, seconds: u64) -> Result {
    if !["sentinel", "cluster", "quorum"].contains(&topology) {
        return Err(format!("--topology takes sentinel, cluster or quorum, not `{topology}`"));
    }
    let mut test = test_binary("chaos");
    run_selected(for_seconds(&mut test, THROUGH_FAILOVERS, seconds).env("CHAOS_TOPOLOGY", topology))
}

/// Runs many threads on one mutex through faults, for `seconds` on `topology` or on each.
pub(super) fn chaos_of_threads(topology: Option<&str>, seconds: u64, seed: Option<u64>) -> Result {
    let all = ["server", "sentinel", "cluster", "quorum"];
    if let Some(unknown) = topology.filter(|it| !all.contains(it)) {
        return Err(format!("--topology takes one of {}, not `{unknown}`", all.join(", ")));
    }
    let outcomes =
        all.into_iter().filter(|name| topology.is_none_or(|it| it == *name)).map(|name| {
            let mut test = test_binary("chaos");
            test.env("CHAOS_TOPOLOGY", name)
                .envs(seed.map(|seed| ("CHAOS_SEED", seed.to_string())));
            run_selected(for_seconds(&mut test, "no_call_hangs_for_long", seconds))
                .map_err(|error| format!("{name}: {error}"))
        });
    run::all_passed(outcomes.filter_map(Result::err).collect())
}

const FOR_LONG: &str = "eight_processes_for_long";
const THROUGH_FAILOVERS: &str = "eight_processes_through_failovers";
const IGNORED: [&str; 2] = ["--ignored", "--nocapture"];

/// The test binary `name` as the gate builds it. Further arguments go to the binary.
fn test_binary(name: &str) -> Command {
    let mut test = cargo();
    test.arg("test").args(run::WORKSPACE.split_whitespace()).args(["--test", name, "--"]);
    test
}

fn run_selected(test: &mut Command) -> Result {
    require_a_test(test)?;
    run::run(test)
}

/// libtest succeeds if its filter selects nothing, as after a test was renamed.
fn require_a_test(test: &Command) -> Result {
    let mut list = run::program(test.get_program());
    let (has_listed, tests) = run::capture_stdout(list.args(test.get_args()).arg("--list"))?;
    if !has_listed {
        return Err(format!("`{}` failed", run::shown(&list)));
    }
    if !tests.lines().any(|line| line.ends_with(": test")) {
        return Err(format!("`{}` selects no test: correct {}", run::shown(test), file!()));
    }
    Ok(())
}

/// Selects the ignored test `name`, or all if it is empty, and lets it run for `seconds`.
fn for_seconds<'a>(test: &'a mut Command, name: &str, seconds: u64) -> &'a mut Command {
    test.args(IGNORED).arg(name).env("CHAOS_SECONDS", seconds.to_string())
}

/// Lets real servers fail over, and writes into `target/failovers.md` how often two clients held
/// one lock and how long no lock was granted.
pub(super) fn failovers(count: u64) -> Result {
    // The count applies to the cluster and to Sentinel separately, so each gets half.
    let rows = failover_rows("many_failovers", count / 2)?;
    run::write(&root().join("target/failovers.md"), failover_table("failovers", &rows))
}

/// Like [`failovers`], for planned maintenance with the default settings.
pub(super) fn planned_failovers() -> Result {
    let rows = failover_rows("planned_maintenance", 0)?;
    run::write(&root().join("target/planned-failovers.md"), failover_table("maintenance", &rows))
}

/// Checks the failover rules on real servers. The tests mostly sleep, so several run at once.
pub(super) fn failover_rules() -> Result {
    run_selected(test_binary("failovers").args(IGNORED).args(["rules::", "--test-threads=6"]))
}

/// Checks the limits of semaphores and read-write locks under load, through failovers, restarts and
/// slot moves, for `seconds` each. The runs take turns, because together they starve a small host.
pub(super) fn share_failovers(seconds: u64) -> Result {
    println!("Columns: events | grants | limit exceeded | valid holders disowned | leases expired");
    run_selected(
        for_seconds(&mut test_binary("failovers"), "shares::", seconds).arg("--test-threads=1"),
    )
}

/// Cuts the link between network namespaces, and writes into `docs/internals/testing.md` what
/// that did to redismutex and to a plain lock. The safety cases that run beside these are only
/// printed.
pub(super) fn partitions() -> Result {
    let head = "| cut | servers | clients | lock | grants | two holders at once | lost locks \
                | longest time without a new lock |\n|---|---|---|---|--:|---|--:|--:|\n";
    let rows = failover_rows("partitions::", 0)?;
    run::publish("internals/testing.md", "slow partitions", &format!("{head}{rows}"))
}

/// Checks `deploy/alerts.yml` in a real Prometheus, which scrapes real exporters.
pub(super) fn alerts() -> Result {
    if run::on_path("prometheus").is_none() {
        servers::unpack("prometheus")?;
    }
    run_selected(test_binary("tools").args(IGNORED).arg("alerts::"))
}

/// Runs the ignored failover tests whose names contain `name`, and returns the rows they print.
fn failover_rows(name: &str, count: u64) -> Result<String> {
    let mut test = test_binary("failovers");
    test.args(IGNORED).args([name, "--test-threads=1"]);
    require_a_test(&test)?;
    let (has_passed, text) = run::capture_stdout(test.env("FAILOVERS", count.to_string()))?;
    print!("{text}");
    if !has_passed {
        return Err("the failover tests failed (see above)".to_owned());
    }
    Ok(text.split_inclusive('\n').filter(|line| line.starts_with('|')).collect())
}

fn failover_table(first_column: &str, rows: &str) -> String {
    format!(
        "| {first_column} | lock | contended grants | two holders at once \
         | longest time without a new lock | failed acquires |\n|---|---|--:|---|--:|--:|\n{rows}"
    )
}

#[cfg(test)]
mod tests {
    use super::{Command, require_a_test};

    #[test]
    fn filter_that_selects_no_test_fails() {
        let own_binary = std::env::current_exe().expect("the test has a binary");
        assert_eq!(
            require_a_test(Command::new(&own_binary).arg("slow::ignored_tests::tests::")),
            Ok(())
        );
        let renamed = require_a_test(Command::new(&own_binary).arg("no_such_test"));
        assert!(renamed.is_err_and(|why| why.contains("selects no test")));
    }
}
