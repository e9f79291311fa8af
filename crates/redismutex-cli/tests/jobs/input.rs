//! Input as users have it: flock's options, many keys, sparse time zones, empty password files.

use crate::support::{Bench, CommandOutput, output};
use std::process::{Command, Stdio};

fn once(bench: &Bench, words: &[&str]) -> Command {
    bench.program(&[&["once"], words].concat())
}

#[track_caller]
fn assert_fails(output: &CommandOutput, code: i32, parts: &[&str]) {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let error = &output.stderr;
    assert!(parts.iter().all(|part| error.lines().last().unwrap().contains(part)), "{error}");
}

#[test]
fn options_are_understood_in_the_spelling_of_flock() {
    let bench = Bench::new("input");
    // The owner token shows the kind of the lock.
    let is_shared = |options: &str| {
        let words = options.split(' ').chain(["k", "-c", "echo $REDISMUTEX_VALUE"]);
        let output = output(bench.run_words(&words.collect::<Vec<_>>()));
        assert!(output.status.success(), "{options}: {output:?}");
        output.stdout.starts_with("~share:")
    };
    for options in ["-xn", "-e", "--exclusive", "-xw5", "-x -e", "-sx", "--nonblocking", "-xo"] {
        assert!(!is_shared(options), "{options}");
    }
    assert!(is_shared("-xs"));
    assert_eq!(
        output(bench.run_words(&["-x", "--limit", "2", "k", "true"])).status.code(),
        Some(2)
    );
    assert!(once(&bench, &["--every", "1h", "-xn", "k", "true"]).status().unwrap().success());
}

#[test]
fn too_many_keys_are_refused_before_the_first_lock() {
    let bench = Bench::new("input");
    // With the first key busy, a run that asked for it would exit with 1.
    bench.server.admin().cmd(&["SET", "0", "other"]);
    let run = |count: usize| {
        let also = (1..count).map(|key| format!("--also={key}"));
        output(
            bench.run_words(&also.chain(["-n", "0", "true"].map(String::from)).collect::<Vec<_>>()),
        )
    };
    assert_fails(&run(7710), 2, &["7710 keys", "7709", "fewer --also"]);
    assert_eq!(run(7709).status.code(), Some(1));
}

#[test]
fn many_keys_cost_linear_time() {
    let bench = Bench::new("input");
    // `times` prints the CPU time of the shell's children, which other load hardly changes.
    let cpu_seconds = |count: usize| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#""$@" && times"#, "sh", env!("CARGO_BIN_EXE_redismutex"), "run"]);
        shell.env("REDISMUTEX_URL", bench.url());
        shell.args((1..count).map(|key| format!("--also={key}")));
        let output =
            CommandOutput::from(shell.args(["--expiry", "60s", "0", "true"]).output().unwrap());
        assert!(output.status.success(), "{output:?}");
        let printed = output.stdout;
        let user = printed.lines().last().unwrap().split('s').next().unwrap();
        let (minutes, seconds) = user.split_once('m').unwrap();
        minutes.parse::<f64>().unwrap() * 60.0 + seconds.parse::<f64>().unwrap()
    };
    let (few, many) = (cpu_seconds(750), cpu_seconds(6000));
    assert!(many < 24.0 * few.max(0.05), "eight times the keys: {few} s, then {many} s");
}

#[test]
fn zone_that_the_system_lacks_has_the_built_in_rules() {
    let (bench, zones) = (Bench::new("input"), tempfile::tempdir().unwrap());
    // The smallest TZif file: no transitions, and one type, which is UTC.
    let utc = [&b"TZif"[..], &[0; 32], &[0, 0, 0, 1, 0, 0, 0, 4], &[0; 6], b"UTC\0"].concat();
    std::fs::write(zones.path().join("Only"), utc).unwrap();
    for (zone, midnight) in [("Only", 0), ("Asia/Calcutta", 18 * 3600 + 1800)] {
        let words = ["--cron", "@daily", "--tz", zone, zone, "-c", "echo $REDISMUTEX_DUE_AT"];
        let mut command = once(&bench, &words);
        command.env("TZDIR", zones.path());
        let output = output(command);
        let due = output.stdout.trim().parse::<u64>();
        assert_eq!(due.map(|due| due % 86_400), Ok(midnight), "{output:?}");
    }
}

#[test]
fn calendar_without_a_past_time_says_why() {
    let bench = Bench::new("input");
    let run = |line| output(once(&bench, &["--cron", line, "k", "true"]));
    assert_fails(&run("0 0 30 2 *"), 2, &["never comes", "write L"]);
    assert_fails(&run("0 0 0 1 1 * 2999"), 2, &["2999-01-01", "leave out the year"]);
    assert!(run("0 0 L 2 *").status.success());
}

#[test]
fn empty_password_file_is_named_when_the_server_needs_a_password() {
    let (bench, dir) = (Bench::new("input"), tempfile::tempdir().unwrap());
    bench.server.admin().cmd(&["CONFIG", "SET", "requirepass", "secret"]);
    let file = dir.path().join("file");
    let run = |file: &str| {
        let mut command = bench.run_words(&["-n", "--password-file", file, "k", "true"]);
        CommandOutput::from(command.stdin(Stdio::piped()).output().unwrap())
    };
    for content in ["", " \t\r\n", "\u{feff}"] {
        std::fs::write(&file, content).unwrap();
        assert_fails(&run(file.to_str().unwrap()), 70, &["file is empty", "write it into"]);
    }
    assert_fails(&run("/dev/stdin"), 70, &["/dev/stdin is empty", "write it into"]);
    std::fs::write(&file, "wrong").unwrap();
    assert_fails(&run(file.to_str().unwrap()), 70, &["WRONGPASS invalid"]);
}
