//! When runs start, how long locks stay, and what the log says of runs that did not happen.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Running, becomes_true, output, program, read};
use nix::sys::signal::Signal;
use redismutex_testkit::{Sentinels, Server};
use std::time::{Duration, Instant};

const YEARLY: &str = "0 3 1 1 *";

/// `once --repeat OPTIONS KEY -c SCRIPT` in the bench's directory, with standard error in `log`.
fn repeat(bench: &Bench, options: &[&str], script: &str) -> Running {
    let words = [&["once", "--repeat"], options, &[&*bench.key, "-c", script]].concat();
    let mut command = bench.program(&words);
    command.current_dir(bench.dir.path()).stderr(std::fs::File::create(bench.file("log")).unwrap());
    Running(command.spawn().unwrap())
}

fn logged(bench: &Bench, text: &str) -> usize {
    read(&bench.file("log")).matches(text).count()
}

#[test]
fn min_hold_beyond_longest_lease_is_kept() {
    let sentinels = Sentinels::start();
    let voters = [(); 3].map(|()| Server::start());
    let url = sentinels.url();
    let limited = format!("{url}&longest_lease=10");
    let quorum = voters.each_ref().map(Server::url).join(" ");
    for (url, key) in [(&limited, "a"), (&url, "b"), (&quorum, "c")] {
        let run = |words: &[&str]| {
            let mut command = program(words);
            command.env("REDISMUTEX_URL", url);
            output(command)
        };
        let job = ["run", "-n", "-E", "75", "--min-hold", "5m", key, "echo", "ran"];
        run(&job).code(0).stdout_is("ran\n").stderr_is("");
        run(&job).code(75).stdout_is("");
        // A voter that connects after the majority is not asked for the lock.
        let left_at = |url| {
            let mutex = redismutex::blocking::RedisMutex::builder(url).connect().unwrap();
            mutex.holder(key).unwrap()?.remaining
        };
        let left: Vec<_> = url.split(' ').map(left_at).collect();
        let kept = left.iter().flatten().filter(|it| (240..=300).contains(&it.as_secs()));
        assert!(kept.count() > left.len() / 2, "{left:?}");
    }
}

#[test]
fn durations_have_the_same_forms_in_flags_and_urls() {
    let bench = Bench::new("durations");
    let mut command =
        bench.run(&["-w", "1w", "--max-hold", "1h 30m", "--expiry", "5min"], &["true"]);
    command.env("REDISMUTEX_URL", format!("{}&longest_lease=5min", bench.server.url()));
    output(command).code(0);
    let mut command = bench.run(&[], &["true"]);
    command.env("REDISMUTEX_URL", format!("{}&longest_lease=5s", bench.server.url()));
    output(command).code(0);
}

#[test]
fn repeat_waits_for_the_next_time_of_its_line() {
    let bench = Bench::new("first");
    let host = repeat(&bench, &["--cron", YEARLY], "touch ran");
    assert!(becomes_true(|| bench.file("ran").exists() || logged(&bench, "too late") == 1));
    assert!(!bench.file("ran").exists());
    drop(host);
    let _host = repeat(&bench, &["--cron", YEARLY, "--max-late", "53w"], "touch ran");
    assert!(becomes_true(|| bench.file("ran").exists()));
}

#[test]
fn repeat_runs_the_times_after_its_start() {
    let bench = Bench::new("seconds");
    let _host = repeat(&bench, &["--cron", "* * * * * *"], "echo ran >&2");
    assert!(becomes_true(|| logged(&bench, "ran\n") >= 2));
    assert_eq!(logged(&bench, "this period's run"), 0);
}

#[test]
fn max_late_skips_a_run_and_leaves_the_turn() {
    let bench = Bench::new("late");
    let once = |options: &[&str]| {
        let words = [&["once", "--cron", YEARLY], options, &[&*bench.key, "echo", "ran"]].concat();
        output(bench.program(&words)).code(0)
    };
    once(&["--max-late", "1s"]).stdout_is("").stderr_has("-01-01T03:00:00Z").stderr_has(&bench.key);
    once(&["--max-late", "1s", "--json"]).stderr_has(r#""event":"missed""#);
    once(&[]).stdout_is("ran\n");
}

#[test]
fn cron_line_has_a_time_zone() {
    let bench = Bench::new("zone");
    let due = |key, options: &[&str], inherited| {
        let script = "echo $((REDISMUTEX_DUE_AT % 86400))";
        let mut command = bench.program(&[&["once"], options, &[key, "-c", script]].concat());
        command.env("CRON_TZ", inherited);
        output(command)
    };
    // 09:00 in Tokyo is midnight UTC all year.
    due("a", &["--cron", "0 9 * * *"], "").stdout_is("32400\n");
    due("b", &["--cron", "0 9 * * *", "--tz", "Asia/Tokyo"], "UTC").stdout_is("0\n");
    due("c", &["--cron", "CRON_TZ=Asia/Tokyo 0 9 * * *"], "UTC").stdout_is("0\n");
    due("d", &["--cron", "0 9 * * *"], "Asia/Tokyo").stdout_is("0\n");
    due("e", &["--every", "1d"], "Asia/Tokyo").stdout_is("0\n");
    due("f", &["--cron", "@midnight", "--tz", "Tokio"], "").code(2).stderr_has("Tokio");
    due("g", &["--every", "1d", "--tz", "Asia/Tokyo"], "").code(2).stderr_has("cron line");
}

#[test]
fn due_at_works_in_shell_arithmetic() {
    let bench = Bench::new("due");
    let script = "echo $(((REDISMUTEX_DUE_AT - 3600) % 3600))";
    output(bench.program(&["once", "--every", "1h", &bench.key, "-c", script])).stdout_is("0\n");
}

#[test]
fn skipped_run_is_logged_with_its_key_and_holder() {
    let bench = Bench::new("skip");
    let once = |option| {
        output(bench.program(&["once", "--every", "3285d", option, &bench.key, "true"])).code(0)
    };
    once("--label=web-1").stderr_is("");
    let said = once("--label=web-2").stderr_has(&bench.key).stderr_has("web-1");
    assert_eq!(said.stderr.lines().count(), 1);
    once("--quiet").stderr_is("");
}

#[test]
fn repeat_logs_a_failed_run_and_pauses_before_it_retries() {
    let bench = Bench::new("pause");
    let mut host = repeat(&bench, &["--every", "3285d", "--retry", "3"], "echo try >&2; exit 7");
    assert!(becomes_true(|| logged(&bench, "try\n") > 0));
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(logged(&bench, "try\n"), 1);
    let line = format!("the run of {:?} failed with exit code 7", bench.key);
    assert!(becomes_true(|| logged(&bench, &line) == 1));
    host.signal(Signal::SIGTERM);
    host.end().code(143);

    let began = Instant::now();
    let options = ["--every", "3285d", "--retry", "3", "--retry-delay", "400ms"];
    let _host = repeat(&bench, &options, "exit 7");
    assert!(becomes_true(|| logged(&bench, &line) == 3));
    assert!(began.elapsed() >= Duration::from_millis(800));
}

#[test]
fn repeat_logs_periods_that_went_by_during_a_run() {
    let bench = Bench::new("overrun");
    let _host = repeat(&bench, &["--every", "200ms"], "test -e ran || sleep 0.5; touch ran");
    assert!(becomes_true(|| logged(&bench, "skipped the runs") > 0));
}
