//! Keys with invisible characters, braces, arbitrary bytes or shell syntax.

#![cfg(target_os = "linux")]

use crate::support::{Bench, becomes_true, installed, output, script, start};

const WARNING: &str = "begins or ends with white space";

#[test]
fn invisible_ends_of_a_key_get_one_warning_in_every_subcommand() {
    let bench = Bench::new("ends");
    let lines: [&[&str]; 8] = [
        &["run", "deploy\r", "true"],
        &["lead", " deploy", "true"],
        &["once", "--every", "1h", "\u{feff}deploy", "true"],
        &["inspect", "deploy\n"],
        &["wait", "deploy\u{a0}"],
        &["release", "--force", "deploy\t"],
        &["ls", "deploy*\r"],
        &["doctor", "deploy*\r"],
    ];
    for words in lines {
        let said = output(bench.program(words));
        assert_eq!(said.stderr.matches(WARNING).count(), 1, "{words:?}: {said:?}");
    }
    let said = output(script(&bench, "sh", "eval \"$(redismutex hold 'deploy ')\"")).code(0);
    assert_eq!(said.stderr.matches(WARNING).count(), 1, "{said:?}");
    output(bench.program(&["run", "two words", "true"])).code(0).stderr_is("");
}

#[test]
fn warning_about_a_key_is_json_with_json() {
    let bench = Bench::new("json");
    let said = output(bench.program(&["run", "--json", "deploy\r", "true"])).code(0);
    let first = said.stderr.lines().next().unwrap();
    let first: serde_json::Value = serde_json::from_str(first).unwrap();
    assert_eq!(first["event"], "warning");
    assert!(first["message"].as_str().unwrap().contains(r#""deploy\r""#), "{first}");
}

#[test]
fn key_that_no_variable_can_hold_is_refused() {
    let bench = Bench::new("long");
    let key = "k".repeat(131_057);
    for words in [&["run", &key, "true"][..], &["hold", "--pid", "0", &key]] {
        let said = output(bench.program(words)).code(2).stderr_has("131056");
        assert!(said.stderr.len() < 200);
    }
}

#[test]
fn completions_do_not_run_keys() {
    let mut bench = Bench::new("complete");
    bench.key = r"k\'; touch RAN # $(touch RAN) (touch RAN)".to_owned();
    let _held = bench.hold(&[]);
    for shell in installed(&["bash", "fish"]) {
        let text = match shell {
            "fish" => "redismutex completions fish | source; complete -C 'redismutex inspect k'",
            _ => {
                "source <(redismutex completions bash); COMP_LINE='redismutex inspect k'; \
                 COMP_POINT=20 COMP_WORDS=(redismutex inspect k) COMP_CWORD=2; \
                 _redismutex_with_keys redismutex k inspect; eval \"printf '%s\\n' $COMPREPLY\""
            }
        };
        let mut command = script(&bench, shell, text);
        command.current_dir(bench.dir.path());
        output(command).stdout_has(&bench.key);
        assert!(!bench.file("RAN").exists(), "{shell}");
    }
}

#[test]
fn ls_finds_keys_with_any_braces() {
    let bench = Bench::new("braces");
    let mut running = Vec::new();
    for key in ["{user}:1", "a{b}c{d}", "}{", "{}x"] {
        let flag = bench.file(&format!("up{}", running.len()));
        let script = format!("echo > {}; exec sleep 600", flag.display());
        running.push(start(bench.program(&["run", key, "--", "sh", "-c", &script])));
        assert!(becomes_true(|| flag.exists()));
    }
    let said = output(bench.program(&["ls", "--json"])).code(0);
    for key in ["{user}:1", "a{b}c{d}", "}{", "{}x"] {
        assert!(said.stdout.contains(&format!("\"key\":\"{key}\"")), "{key}: {said:?}");
    }
    drop(running);
}

#[test]
fn keys_are_bytes() {
    let bench = Bench::new("bytes");
    use std::os::unix::ffi::OsStrExt as _;
    let key = std::ffi::OsStr::from_bytes(b"caf\xe9 \x01");
    let mut command = bench.program(&["run"]);
    command.arg(key).args(["--", "sh", "-c", "printf %s \"$REDISMUTEX_KEY\" | od -An -tx1"]);
    output(command).code(0).stdout_has("63 61 66 e9 20 01");
}
