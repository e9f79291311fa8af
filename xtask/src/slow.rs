//! The commands that take minutes: `chaos`, `simulate`, `mutants`, `failovers`, `partitions`,
//! `habits`, `growth`, `tokens`, `settings`, `alerts` and `fuzz`.

use std::process::Command;

use crate::lock_order;
use crate::python::Venv;
use crate::run::{self, Result, cargo, root};
use crate::servers::{self, Flavor};
use crate::test::Suite;

/// Kills holders and connections at random for `seconds`, and checks for overlapping holds. Then
/// tests `once`, in the library and the command line, for 200 periods while hosts are killed.
pub(crate) fn chaos(seconds: u64) -> Result {
    run_selected(for_seconds(&mut test_binary("chaos"), FOR_LONG, seconds))?;
    run_selected(for_seconds(&mut test_binary("once"), "", seconds))?;
    run_selected(test_binary("requests").args(IGNORED))?;
    run_selected(test_binary("safety").args(IGNORED).arg("very_many_keys"))?;
    run_selected(test_binary("pause").args(IGNORED))?;
    run_selected(test_binary("jobs").args(IGNORED))
}

/// Checks that the command line ends a job in time on a busy host, and leaves no descendant.
pub(crate) fn busy_host() -> Result {
    run_selected(test_binary("stopping").args(IGNORED).args(["process_tree::", "--test-threads=1"]))
}

/// Runs the chaos test for ten seconds, with an already built test `binary`.
pub(crate) fn short_chaos(binary: &mut Command) -> Result {
    run_selected(for_seconds(binary, FOR_LONG, 10))
}

/// Runs the chaos test while servers fail over, crash and stall.
pub(crate) fn chaos_at(topology: &str, seconds: u64) -> Result {
    if !["sentinel", "cluster", "quorum"].contains(&topology) {
        return Err(format!("--topology takes sentinel, cluster or quorum, not `{topology}`"));
    }
    let mut test = test_binary("chaos");
    run_selected(for_seconds(&mut test, THROUGH_FAILOVERS, seconds).env("CHAOS_TOPOLOGY", topology))
}

/// Runs many threads on one mutex through faults, for `seconds` on `topology` or on each.
pub(crate) fn chaos_of_threads(topology: Option<&str>, seconds: u64, seed: Option<u64>) -> Result {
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

/// Runs the table of `python/tests/habits`, or the cells whose names match `only`.
pub(crate) fn habits(only: Option<&str>, shows_programs: bool) -> Result {
    let mut table = Venv::with_package(Suite::Rest)?.command("python -m slow.habit_table");
    table.env("PYTHONPATH", root().join("python/tests"));
    table.args(only.map(|pattern| format!("--only={pattern}")));
    if shows_programs {
        table.arg("--show");
    }
    Suite::Main.choose_server(&mut table)?;
    run::run(&mut table)
}

/// Runs the rows of `python/tests/slow/growth`, or those whose names match `only`.
pub(crate) fn growth(only: Option<&str>) -> Result {
    let mut table = Venv::with_package(Suite::Main)?.command("python -m slow.growth");
    table.env("PYTHONPATH", root().join("python/tests"));
    table.args(only.map(|pattern| format!("--only={pattern}")));
    Suite::Main.choose_server(&mut table)?;
    run::run(&mut table)
}

/// The SDKs of the recipes in `docs/operations/connecting.md`, and the packages that they ask.
const TOKEN_SDKS: &[&str] = &[
    "azure-identity==1.27.1",
    "botocore==1.45.11",
    "developer-toolkit-elasticache==1.1.0",
    "google-auth==2.63.7",
    "hvac==2.4.0",
    "msal==1.40.0",
    "redis==8.2.1",
    "redis-entraid==1.2.2",
    "requests==2.34.2",
];

/// Runs the rows of `python/tests/slow/tokens`, or those whose names match `only`. The table has no
/// network, so everything is fetched first.
pub(crate) fn tokens(only: Option<&str>) -> Result {
    let venv = Venv::with_package(Suite::Rest)?;
    let mut table = venv.command("python -m slow.tokens");
    table.env("PYTHONPATH", root().join("python/tests"));
    // The system's server may lack TLS, or not announce a cluster's TLS ports.
    table.env(servers::VARIABLE, servers::fetch(&Flavor::VALKEY)?);
    table.arg("--sdks").arg(venv.install_apart(TOKEN_SDKS)?);
    table.args(only.map(|pattern| format!("--only={pattern}")));
    run::run(&mut table)
}

/// Runs the table of `python/tests/server_settings` on Redis 7, Redis 8 and Valkey 9, and those of
/// `python/tests/diagnoses` and `python/tests/services` on the last.
pub(crate) fn settings(options: &[String]) -> Result {
    let mut table = Venv::with_package(Suite::Main)?.command("python -m slow.settings_table");
    table.env("PYTHONPATH", root().join("python/tests"));
    for flavor in [Flavor::REDIS_7_2, Flavor::REDIS_8, Flavor::VALKEY] {
        table.arg(servers::fetch(&flavor)?);
    }
    run::run(table.args(options))
}

/// Runs seeds of the simulation, or replays one seed with a trace.
pub(crate) fn simulate(options: &[String]) -> Result {
    run::run(simulation().args(options))
}

/// Simulates each mutant (a deliberate bug) with the seeds from `first` on, and writes the results
/// to `target/mutants.md`.
pub(crate) fn mutants(first: u64) -> Result {
    let copy = root().join("target/mutants");
    run::run(simulation().arg("--copy").arg(&copy))?;
    let mut runner = cargo();
    runner.args(["run", "--profile=simulation", "-p", "redismutex-simulation"]).current_dir(&copy);
    runner.env("RUSTFLAGS", "-Awarnings").args(["--", "--matrix", "--from", &first.to_string()]);
    let (has_passed, table) = run::capture_stdout(&mut runner)?;
    if !table.starts_with('|') {
        return Err("the copy of the core with the mutants in it does not build or run".to_owned());
    }
    print!("{table}");
    run::write(&root().join("target/mutants.md"), &table)?;
    match has_passed {
        true => Ok(()),
        false => Err("a mutant survived, or no mutant breaks a guarantee (see above)".to_owned()),
    }
}

/// Lets real servers fail over, and writes into `target/failovers.md` how often two clients held
/// one lock and how long no lock was granted.
pub(crate) fn failovers(count: u64) -> Result {
    // The count applies to the cluster and to Sentinel separately, so each gets half.
    let rows = failover_rows("many_failovers", count / 2)?;
    run::write(&root().join("target/failovers.md"), failover_table("failovers", &rows))
}

/// Like [`failovers`], for planned maintenance with the default settings.
pub(crate) fn planned_failovers() -> Result {
    let rows = failover_rows("planned_maintenance", 0)?;
    run::write(&root().join("target/planned-failovers.md"), failover_table("maintenance", &rows))
}

/// Checks the failover rules on real servers. The tests mostly sleep, so several run at once.
pub(crate) fn failover_rules() -> Result {
    run_selected(test_binary("failovers").args(IGNORED).args(["rules::", "--test-threads=6"]))
}

/// Checks the limits of semaphores and read-write locks under load, through failovers, restarts and
/// slot moves, for `seconds` each. The runs take turns, because together they starve a small host.
pub(crate) fn share_failovers(seconds: u64) -> Result {
    println!("Columns: events | grants | limit exceeded | valid holders disowned | leases expired");
    run_selected(
        for_seconds(&mut test_binary("failovers"), "shares::", seconds).arg("--test-threads=1"),
    )
}

/// Cuts the link between network namespaces, and writes into `docs/internals/testing.md` what
/// that did to redismutex and to a plain lock. The safety cases that run beside these are only
/// printed.
pub(crate) fn partitions() -> Result {
    let tools = [("ip", "iproute2"), ("nft", "nftables")].into_iter();
    let mut tools = tools.chain(["unshare", "nsenter", "setpriv"].map(|it| (it, "util-linux")));
    run::quietly(run::program("unshare").args(["--net", "true"])).map_err(|error| {
        format!("needs root on Linux, to make network namespaces: run it with sudo ({error})")
    })?;
    if let Some((tool, package)) = tools.find(|(tool, _)| run::on_path(tool).is_none()) {
        return Err(format!("needs `{tool}`: install the package {package}"));
    }
    let head = "| cut | servers | clients | lock | grants | two holders at once | lost locks \
                | longest time without a new lock |\n|---|---|---|---|--:|---|--:|--:|\n";
    let rows = failover_rows("partitions::", 0)?;
    run::publish("internals/testing.md", "partitions", &format!("{head}{rows}"))
}

/// Checks `deploy/alerts.yml` in a real Prometheus, which scrapes real exporters.
pub(crate) fn alerts() -> Result {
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

fn simulation() -> std::process::Command {
    let mut cargo = cargo();
    cargo.args(["run", "--quiet", "--profile=simulation", "-p", "redismutex-simulation"]);
    cargo.args([lock_order::FEATURE, "--"]);
    cargo
}

/// Makes a rebuild after a small change quick.
const QUICK_BUILD: [(&str, &str); 1] = [("CARGO_PROFILE_RELEASE_INCREMENTAL", "true")];

/// Fuzzes the parsers for `seconds`, under a memory limit. The corpus stays in `target/fuzz`.
pub(crate) fn fuzz(seconds: u64) -> Result {
    if run::on_path("cargo-fuzz").is_none() {
        return Err("needs another tool: cargo install cargo-fuzz".to_owned());
    }
    let corpus = root().join("target/fuzz/corpus");
    std::fs::create_dir_all(&corpus).map_err(|error| format!("{}: {error}", corpus.display()))?;
    let mut fuzz = cargo();
    // No sanitizer: the parsers have no unsafe code, and a sanitizer needs a nightly compiler.
    fuzz.args([
        "fuzz",
        "run",
        "--sanitizer=none",
        "--features=harness,libfuzzer-sys/link_libfuzzer",
    ]);
    fuzz.args(["--target-dir=target/fuzz", "parsers"]).arg(corpus).envs(QUICK_BUILD);
    fuzz.args(["--", "-dict=fuzz/parsers.dict", "-rss_limit_mb=256", "-max_len=8192"]);
    run::run(fuzz.arg(format!("-max_total_time={seconds}")))
}

#[cfg(test)]
mod tests {
    use super::{Command, require_a_test};

    #[test]
    fn filter_that_selects_no_test_fails() {
        let own_binary = std::env::current_exe().expect("the test has a binary");
        assert_eq!(require_a_test(Command::new(&own_binary).arg("slow::tests::")), Ok(()));
        let renamed = require_a_test(Command::new(&own_binary).arg("no_such_test"));
        assert!(renamed.is_err_and(|why| why.contains("selects no test")));
    }
}
