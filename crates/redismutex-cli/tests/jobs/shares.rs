//! `--limit`, `--permits` and `--shared`: several holders of one key.

#![cfg(target_os = "linux")]

use crate::support::{Bench, becomes_true, is_alive, output, program, script, start};
use nix::sys::signal::Signal;

#[test]
fn a_semaphore_admits_up_to_its_limit_and_says_why_not_more() {
    let bench = Bench::new("limit");
    let try_with = |options: &[&str]| output(bench.run(&[&["-n"], options].concat(), &["true"]));
    let first = bench.hold(&["--limit", "3", "--permits", "2", "--label", "heavy"]);
    try_with(&["--limit", "3"]).code(0);
    try_with(&["--limit", "3", "--permits", "2"]).code(1).stderr_has("the limit leaves 1");
    try_with(&["--limit", "2"]).code(1).stderr_has("the semaphore is full (limit 2)");
    let second = bench.hold(&["--limit", "3"]);
    try_with(&["--limit", "3"])
        .code(1)
        .stderr_has("the semaphore is full (limit 3): held by heavy and 1 more (3 of 3 permits)");

    let mut next = start(bench.run(&["--limit", "3", "--label", "next"], &["echo", "in"]));
    let inspect = || output(bench.program(&["inspect", &bench.key])).stdout;
    assert!(becomes_true(|| inspect().contains("next")));
    first.process.signal(Signal::SIGTERM);
    next.end().code(0).stdout_is("in\n");
    assert!(is_alive(second.command));
}

#[test]
fn readers_run_together_and_do_not_overtake_a_writer() {
    let bench = Bench::new("readers");
    let readers = [bench.hold(&["-s"]), bench.hold(&["--shared"])];
    output(bench.run(&["-n"], &["true"])).code(1).stderr_has("(2 readers)");
    let mut writer = start(bench.run(&["--label", "writer"], &["true"]));
    assert!(becomes_true(|| {
        output(bench.program(&["inspect", &bench.key])).stdout.contains("writer")
    }));
    output(bench.run(&["-n", "-s"], &["true"])).code(1).stderr_has("others are ahead in line");
    readers.iter().for_each(|reader| reader.process.signal(Signal::SIGTERM));
    writer.end().code(0);
}

#[test]
fn hold_releases_only_its_own_permit_and_refuses_to_nest() {
    let bench = Bench::new("hold");
    let _other = bench.hold(&["--limit", "3", "--label", "other"]);
    let text = "[ -e /proc/self ] || pid=\"--pid $$\"; \
                eval \"$(redismutex hold $pid --limit 3 $K)\" || exit; redismutex ls; \
                redismutex run $K true; echo nested $?; \
                redismutex run --limit 3 $K true; echo again $?; \
                redismutex release $K; echo released $?; redismutex ls";
    let mut shell = script(&bench, "sh", text);
    shell.env("REDISMUTEX_URL", bench.url());
    output(shell)
        .code(0)
        .stdout_has("2 of 3 permits: other and 1 more")
        .stdout_has("nested 2\nagain 2\nreleased 0\n")
        .stdout_has("1 of 3 permits: other ")
        .stderr_has("could wait for itself");
}

#[test]
fn contradicting_options_are_refused_before_any_server_is_needed() {
    for (line, remedy) in [
        ("run --shared --limit 2 k true", "use --shared for any number"),
        ("run --shared --permits 2 k true", "leave out --permits"),
        ("lead --permits 1 k true", "add --limit N"),
        ("run --limit 0 k true", "--limit is 0"),
        ("run --limit 2 --permits 0 k true", "--permits is 0"),
        ("hold --pid 0 --limit 2 --permits 3 k", "raise the limit"),
        ("once --every 1h --limit 2 k true", "Take the other lock inside it"),
        ("once --every 1h --also j k true", "Take the other lock inside it"),
        ("once --every 1h -s k true", "Take the other lock inside it"),
    ] {
        output(program(&line.split(' ').collect::<Vec<_>>())).code(2).stderr_has(remedy);
    }
}
