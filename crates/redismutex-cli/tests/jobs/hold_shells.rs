//! `hold` holds the lock for the shell that evaluates its output, however that shell calls it.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, Running, SHORT_LEASE, becomes_true, installed, output, read, script, shells,
    start,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

/// Ways to take the lock in which the parent of `hold` is not the evaluating shell.
const WRAPPED: [(&str, &str); 7] = [
    ("sh", r#"eval "$(timeout $PATIENCE redismutex hold --expiry $LEASE $K)""#),
    ("zsh", r#"eval "$(sh -c 'redismutex hold --expiry $LEASE $K; exit')""#),
    ("bash", r#"eval "$(sh -c 'out=$(redismutex hold --expiry $LEASE $K); echo "$out"')""#),
    ("bash", r#"eval $(timeout $PATIENCE redismutex hold --expiry $LEASE $K | cat)"#),
    (
        "sh",
        r#"timeout $PATIENCE redismutex hold --expiry $LEASE $K > $D/lock; sleep 0.5; . $D/lock"#,
    ),
    ("fish", r#"timeout $PATIENCE redismutex hold --expiry $LEASE $K | source"#),
    ("fish", r#"eval (timeout $PATIENCE redismutex hold --expiry $LEASE $K)"#),
];

/// Runs `check` for each wrapper, on a script that has taken the lock and waits for the file `go`.
fn with_each_wrapper(lease: &str, check: fn(&Bench, Running, &str)) {
    let test = |shell: &str, take: &str| {
        let bench = Bench::new("wrapped");
        let wait = "sh -c 'while test -d $D && ! test -e $D/go; do sleep 0.05; done'";
        let text = format!("{take} || exit; touch $D/up; {wait} & wait; echo went on");
        let mut command = script(&bench, shell, &text);
        command.env("LEASE", lease);
        let shell = start(command);
        assert!(becomes_true(|| bench.file("up").exists()), "{take}");
        // Longer than the holder takes to see that the wrapper has ended.
        std::thread::sleep(std::time::Duration::from_millis(800));
        check(&bench, shell, take);
    };
    std::thread::scope(|scope| {
        for (shell, take) in WRAPPED.into_iter().filter(|(it, _)| installed(&[it]).len() == 1) {
            scope.spawn(move || test(shell, take));
        }
    });
}

#[test]
fn hold_behind_a_wrapper_lasts_as_long_as_the_shell() {
    with_each_wrapper(ENDLESS, |bench, mut shell, take| {
        let is_held = bench.server.admin().exists(&bench.key);
        std::fs::write(bench.file("go"), "").unwrap();
        shell.end().code(0).stdout_is("went on\n");
        assert!(is_held, "{take}");
        assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)), "{take}");
    });
}

#[test]
fn hold_behind_a_wrapper_ends_the_shell_after_a_loss() {
    with_each_wrapper(SHORT_LEASE, |bench, mut shell, take| {
        if !bench.server.admin().del(&bench.key) {
            std::fs::write(bench.file("go"), "").unwrap();
            panic!("not held: {take}");
        }
        shell.end().code(143).stdout_is("");
    });
}

#[test]
fn hold_that_a_signal_ends_fails_in_the_script_and_leaves_the_queue() {
    let bench = Bench::new("timeout");
    let _held = bench.hold(&[]);
    let text =
        "eval \"$(sh -c 'echo $$ > $D/pid; exec redismutex hold $K')\" || exit; echo went on";
    let mut shell = start(script(&bench, "sh", text));
    let inspect = || output(bench.program(&["inspect", "--json", &bench.key])).stdout;
    assert!(becomes_true(|| inspect().contains(r#""waiting":1"#)));
    // As `timeout` does when its time is over.
    let hold = Pid::from_raw(read(&bench.file("pid")).trim().parse().unwrap());
    kill(hold, Signal::SIGTERM).unwrap();
    shell.end().code(143).stdout_is("");
    assert!(becomes_true(|| inspect().contains(r#""waiting":0"#)));
}

#[test]
fn output_of_a_hold_that_has_ended_fails_in_the_script() {
    let bench = Bench::new("stale");
    let text = "lock=$(redismutex hold $K); (eval \"$lock\"; redismutex release $K --value \
                $REDISMUTEX_VALUE); eval \"$lock\" || exit; echo went on";
    output(script(&bench, "sh", text)).code(79).stdout_is("").stderr_has("does not hold the lock");
}

#[test]
fn keys_of_any_bytes_survive_hold() {
    let bench = Bench::new("bytes");
    let all: Vec<u8> = (1..=255).collect();
    let keys: [&[u8]; 4] = [br"a\'; touch RAN #", br"\\''$(touch RAN)\", b"a\r\n# held\n\n", &all];
    for shell in installed(&["sh", "bash", "zsh", "fish"]) {
        for key in keys {
            let key = [shell.as_bytes(), key].concat();
            let take = match shell {
                "fish" => "redismutex hold \"$K\" | source",
                _ => "eval \"$(redismutex hold \"$K\")\"",
            };
            let text = format!("{take} && printenv REDISMUTEX_KEY && redismutex release \"$K\"");
            let mut command = script(&bench, shell, &text);
            command.env("K", OsStr::from_bytes(&key)).env("LC_ALL", "C.UTF-8");
            let said = command.current_dir(bench.dir.path()).output().unwrap();
            assert!(!bench.file("RAN").exists(), "{shell} ran a part of the key");
            assert!(said.status.success(), "{shell}: {said:?}");
            assert_eq!(said.stdout, [&key[..], b"\n"].concat(), "{shell}");
        }
    }
}

#[test]
fn hold_of_a_busy_lock_fails_in_fish() {
    let bench = Bench::new("busy");
    let _held = bench.hold(&[]);
    for shell in installed(&["fish"]) {
        let text = "redismutex hold -n $K | source; or exit 9";
        output(script(&bench, shell, text)).code(9).stderr_has("busy");
    }
}

#[test]
fn two_holds_are_released_by_their_keys() {
    let bench = Bench::new("two");
    let text = "eval \"$(redismutex hold $K:a)\"; eval \"$(redismutex hold $K:b)\"; \
                redismutex release $K:a --value $REDISMUTEX_VALUE; \
                redismutex release $K:a && redismutex run -n $K:a echo first; \
                redismutex run -n $K:b echo too early; \
                redismutex release $K:b && redismutex run -n $K:b echo second; \
                redismutex release $K:b";
    for shell in shells() {
        let said = output(script(&bench, shell, text)).code(79);
        said.stdout_is("first\nsecond\n").stderr_has("leave --value out");
    }
}

#[test]
fn release_leaves_the_lock_of_an_enclosing_run() {
    let bench = Bench::new("run");
    let text = "redismutex run $K -c 'redismutex release $K; echo $?'";
    output(script(&bench, "sh", text)).code(0).stdout_is("79\n");
}
