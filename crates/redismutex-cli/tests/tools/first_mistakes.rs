//! The mistakes of a newcomer: each message names the cause or the remedy.

use crate::support::{Bench, call, json, output};
use std::os::unix::fs::PermissionsExt as _;

const RUNNERS: [&str; 3] = ["run", "lead", "once --every 1w"];

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn program_in_the_place_of_the_key_is_refused() {
    let bench = Bench::new("dashes");
    let said = |line: String| call(&bench.url(), &words(&line));
    for runner in RUNNERS {
        let refusal = said(format!("{runner} -q -- env echo ran")).code(2).stdout_is("");
        refusal.stderr_has("no key comes before `--`").stderr_has("write KEY -- CMD");
        let events = said(format!("{runner} --json -- sh true")).code(2).stderr;
        assert_eq!(json(events.lines().next().unwrap())["event"], "failed");
        for meant in [
            "-- -k true",
            "a -- true",
            "b true -- b",
            "c -- true -- c",
            "-- env -- true",
            "-- deploy/production true",
        ] {
            said(format!("{runner} {meant}")).code(0).stderr_is("");
        }
    }
}

#[test]
fn words_of_other_tools_get_a_hint() {
    let hints = |line: &str, hint| {
        let said = call("", &words(line)).code(2).stderr_has(hint).stderr;
        assert!(!said.contains("'local'") && !said.contains("'-- -"), "{said}");
    };
    hints("lock k true", "`redismutex run");
    hints("unlock k", "`redismutex release");
    hints("elect k", "`redismutex lead");
    hints("--endpoints=a ls", "use --url");
    hints("run -- true", "KEY comes before");
    hints("run 9", "redismutex hold");
    hints("lead k", "both a key and a command");
    hints("hold -n 3 job", "--limit 3");
    for runner in RUNNERS.into_iter().chain(["hold"]) {
        for (option, hint) in [
            ("--ttl 30", "use --expiry"),
            ("--ttl=30", "use --expiry"),
            ("-timeout=5s", "use --wait"),
            ("-name me", "use --label"),
            ("-n=3", "--limit 3"),
            ("-u", "`redismutex release"),
        ] {
            hints(&format!("{runner} {option} k true"), hint);
        }
    }
    assert!(!call("", &words("run --wiat 1 k sort -u")).stderr.contains("release"));
}

#[test]
fn leader_that_goes_into_the_background_gets_a_warning() {
    let bench = Bench::new("background");
    let said = |runner, script| call(&bench.url(), &[runner, "k", "-c", script]).code(0);
    // This daemon ends when the guardian has.
    let daemon = "while kill -0 $PPID; do sleep 0.1; done >/dev/null 2>&1 &";
    said("lead", daemon).stderr_has("in the foreground");
    said("lead", "true & wait").stderr_is("");
    said("run", daemon).stderr_is("");
}

#[test]
fn number_behind_n_names_limit() {
    for runner in RUNNERS {
        call("", &words(&format!("{runner} -n 3 job true"))).code(127).stderr_has("--limit 3");
    }
}

#[test]
fn command_that_cannot_start_names_the_cause() {
    let bench = Bench::new("causes");
    for (name, text, mode) in [
        ("dos", "#!/bin/sh\r\ntrue\r\n", 0o755),
        ("env", "#!/usr/bin/env sh\r\ntrue\r\n", 0o755),
        ("orphan", "#! /no/such -e\n", 0o755),
        ("plain", "#!/bin/sh\n", 0o644),
    ] {
        std::fs::write(bench.file(name), text).unwrap();
        std::fs::set_permissions(bench.file(name), std::fs::Permissions::from_mode(mode)).unwrap();
    }
    for (name, code, cause) in [
        ("echo a | wc", 127, "with -c"),
        ("/bin/echo a", 127, "with -c"),
        ("A=1", 127, "with -c"),
        ("./dos", 127, "CRLF"),
        ("./env", 127, "CRLF"),
        ("true\r", 127, "CRLF"),
        ("./orphan", 127, "interpreter /no/such"),
        ("./plain", 126, "chmod +x"),
        ("orphan", 127, "./orphan"),
        ("/", 126, "directory"),
    ] {
        for runner in RUNNERS {
            let mut command = bench.program(&words(runner));
            command.args([name.trim(), name]).current_dir(&bench.dir);
            output(command).code(code).stderr_has(cause);
        }
    }
}

#[test]
fn hidden_commands_are_not_suggested() {
    for word in ["keys", "key", "_keys", "pictures"] {
        let said = call("", &[word]).code(2).stderr;
        assert!(!said.contains("__") && !said.contains("tip:"), "{said}");
    }
    call("", &["docter"]).code(2).stderr_has("'doctor'");
}
