//! Input as users have it: flock's options, many keys, sparse time zones, empty password files.

use crate::common::{Tool, bare, err, out};
use std::process::{Command, Output, Stdio};

fn once(tool: &Tool, words: &[&str]) -> Command {
    let mut command = bare();
    command.env("REDISMUTEX_URL", tool.url()).env_remove("CRON_TZ").arg("once").args(words);
    command
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, parts: &[&str]) {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let error = err(output);
    assert!(parts.iter().all(|part| error.lines().last().unwrap().contains(part)), "{error}");
}

#[test]
fn options_are_understood_in_the_spelling_of_flock() {
    let tool = Tool::start();
    // The owner token shows the kind of the lock.
    let is_shared = |options: &str| {
        let words = options.split(' ').chain(["k", "-c", "echo $REDISMUTEX_VALUE"]);
        let output = tool.run(&words.collect::<Vec<_>>());
        assert!(output.status.success(), "{options}: {output:?}");
        out(&output).starts_with("~share:")
    };
    for options in ["-xn", "-e", "--exclusive", "-xw5", "-x -e", "-sx", "--nonblocking", "-xo"] {
        assert!(!is_shared(options), "{options}");
    }
    assert!(is_shared("-xs"));
    assert_eq!(tool.run(&["-x", "--limit", "2", "k", "true"]).status.code(), Some(2));
    assert!(once(&tool, &["--every", "1h", "-xn", "k", "true"]).status().unwrap().success());
}

#[test]
fn too_many_keys_are_refused_before_the_first_lock() {
    let tool = Tool::start();
    // With the first key busy, a run that asked for it would exit with 1.
    tool.admin().cmd(&["SET", "0", "other"]);
    let run = |count: usize| {
        let also = (1..count).map(|key| format!("--also={key}"));
        tool.run(&also.chain(["-n", "0", "true"].map(String::from)).collect::<Vec<_>>())
    };
    assert_fails(&run(7710), 2, &["7710 keys", "7709", "fewer --also"]);
    assert_eq!(run(7709).status.code(), Some(1));
}

#[test]
fn many_keys_cost_linear_time() {
    let tool = Tool::start();
    // `times` prints the CPU time of the shell's children, which other load hardly changes.
    let cpu_seconds = |count: usize| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#""$@" && times"#, "sh", env!("CARGO_BIN_EXE_redismutex"), "run"]);
        shell.env("REDISMUTEX_URL", tool.url());
        let output = shell.args((1..count).map(|key| format!("--also={key}")));
        let output = output.args(["--expiry", "60s", "0", "true"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let printed = out(&output);
        let user = printed.lines().last().unwrap().split('s').next().unwrap();
        let (minutes, seconds) = user.split_once('m').unwrap();
        minutes.parse::<f64>().unwrap() * 60.0 + seconds.parse::<f64>().unwrap()
    };
    let (few, many) = (cpu_seconds(750), cpu_seconds(6000));
    assert!(many < 24.0 * few.max(0.05), "eight times the keys: {few} s, then {many} s");
}

#[test]
fn zone_that_the_system_lacks_has_the_built_in_rules() {
    let (tool, zones) = (Tool::start(), tempfile::tempdir().unwrap());
    // The smallest TZif file: no transitions, and one type, which is UTC.
    let utc = [&b"TZif"[..], &[0; 32], &[0, 0, 0, 1, 0, 0, 0, 4], &[0; 6], b"UTC\0"].concat();
    std::fs::write(zones.path().join("Only"), utc).unwrap();
    for (zone, midnight) in [("Only", 0), ("Asia/Calcutta", 18 * 3600 + 1800)] {
        let words = ["--cron", "@daily", "--tz", zone, zone, "-c", "echo $REDISMUTEX_DUE_AT"];
        let output = once(&tool, &words).env("TZDIR", zones.path()).output().unwrap();
        let due = out(&output).trim().parse::<u64>();
        assert_eq!(due.map(|due| due % 86_400), Ok(midnight), "{output:?}");
    }
}

#[test]
fn calendar_without_a_past_time_says_why() {
    let tool = Tool::start();
    let run = |line| once(&tool, &["--cron", line, "k", "true"]).output().unwrap();
    assert_fails(&run("0 0 30 2 *"), 2, &["never comes", "write L"]);
    assert_fails(&run("0 0 0 1 1 * 2999"), 2, &["2999-01-01", "leave out the year"]);
    assert!(run("0 0 L 2 *").status.success());
}

#[test]
fn empty_password_file_is_named_when_the_server_needs_a_password() {
    let (tool, dir) = (Tool::start(), tempfile::tempdir().unwrap());
    tool.admin().cmd(&["CONFIG", "SET", "requirepass", "secret"]);
    let file = dir.path().join("file");
    let run = |file: &str| {
        let mut command = tool.command(&["-n", "--password-file", file, "k", "true"]);
        command.stdin(Stdio::piped()).output().unwrap()
    };
    for content in ["", " \t\r\n", "\u{feff}"] {
        std::fs::write(&file, content).unwrap();
        assert_fails(&run(file.to_str().unwrap()), 70, &["file is empty", "write it into"]);
    }
    assert_fails(&run("/dev/stdin"), 70, &["/dev/stdin is empty", "write it into"]);
    std::fs::write(&file, "wrong").unwrap();
    assert_fails(&run(file.to_str().unwrap()), 70, &["WRONGPASS invalid"]);
}
