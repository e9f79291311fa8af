//! A message names the operation, the lock and the cause, and says what became of the command.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, held, output, program_at};
use redismutex_testkit::Proxy;
use redismutex_testkit::proxy::{Action, Matcher, Rule};

/// So long that no test sees two periods.
const PERIOD: &str = "78840h";

#[test]
fn failed_acquisition_names_its_key_once_and_without_control_characters() {
    let bench = Bench::new("full");
    bench.server.admin().config_set("maxmemory", "1");
    let said = output(bench.program(&["run", "-nq", "a\x1b\nb", "true"])).code(69);
    let said = said.stderr_has("OOM").stderr;
    let key = r#""a\u{1b}\nb""#;
    let start = format!("redismutex: could not acquire lock {key}, so the command did not run: ");
    assert!(said.starts_with(&start), "{said}");
    assert_eq!(said.matches(key).count(), 1, "{said}");
    assert!(!said.trim_end().contains(char::is_control), "{said:?}");
}

#[test]
fn skip_of_a_failed_run_names_a_retry_that_runs_it_again() {
    let bench = Bench::new("retry");
    let once = |retry: &str, script: &str| {
        let words = ["once", "-q", "--every", PERIOD, "--label=web-1", "--retry", retry, "k"];
        output(bench.program(&[&words[..], &["-c", script]].concat()))
    };
    let skip = || output(bench.program(&["once", "--every", PERIOD, "k", "false"]));
    once("0", "exit 3").code(3);
    skip()
        .code(3)
        .stderr_has("failed with exit code 3 on \"web-1\"")
        .stderr_has("pass --retry 1\n");
    once("1", "exit 4").code(4);
    skip().code(4).stderr_has("pass --retry 2\n");
    once("2", "echo ran").code(0).stdout_is("ran\n");
    skip().code(0).stderr_has("skipped \"k\": this period's run already succeeded on \"web-1\"\n");
}

#[test]
fn quiet_standby_logs_the_end_of_an_outage_that_it_has_logged() {
    let bench = Bench::new("outage");
    let _leader = held(&bench.server, "k", "leader");
    let proxy = Proxy::start(bench.server.address());
    let closed = proxy.rule(Rule::when(Matcher::any()).then(Action::CloseBefore));
    let standby = Logged::start(program_at(&proxy.url(), &["lead", "-q", "k", "true"]));
    standby.says("could not acquire lock \"k\", so the command is not running here; retrying: ");
    closed.remove();
    standby.says("connected to the server, and asking for lock \"k\" again");
}

#[test]
fn wait_logs_the_end_of_an_outage_once() {
    let bench = Bench::new("outage");
    let admin = bench.server.admin();
    admin.config_set("maxmemory", "1");
    let mut run = Logged::start(bench.program(&["run", "k", "true"]));
    run.says("OOM");
    admin.config_set("maxmemory", "0");
    let said = run.end().code(0).stderr;
    assert_eq!(said.matches("the server is available again for lock \"k\"").count(), 1, "{said}");
}
