//! `hold` keeps a lock over the steps of a shell script, until `release` or the script's end.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, PAUSE, becomes_true, granted_after_the_end, output, patience, script, shells,
    start,
};
use std::process::Command;
use std::time::Duration;

#[test]
fn hold_keeps_a_lock_over_the_steps_of_a_script() {
    let text = "eval \"$(redismutex hold --expiry $SHORT_LEASE \"$K\")\" || exit; \
                echo \"$REDISMUTEX_KEY\"; sleep $SHORT_LEASE; sleep 0.5; \
                redismutex run -n \"$K\" true; echo $?; \
                redismutex release \"$K\" --value \"$REDISMUTEX_VALUE\"; echo $?; \
                redismutex run -n \"$K\" echo free; \
                redismutex release \"$K\" --value \"$REDISMUTEX_VALUE\"; echo $?";
    let mut bench = Bench::new("hold");
    let start = |shell| {
        // A shell has to quote it.
        bench.key = format!("{shell} it's $HOME");
        (start(script(&bench, shell, text)), bench.key.clone())
    };
    let scripts: Vec<_> = shells().map(start).collect();
    for (mut shell, key) in scripts {
        shell.end().code(0).stdout_is(&format!("{key}\n1\n0\nfree\n79\n"));
    }
}

#[test]
fn hold_ends_with_its_shell() {
    let bench = Bench::new("shell");
    let up = bench.file("up");
    let text = format!(
        "eval \"$(redismutex hold --expiry $ENDLESS $K)\"; \
         echo > {}; while :; do sleep 0.1; done",
        up.display()
    );
    let mut shell = start(script(&bench, "bash", &text));
    assert!(becomes_true(|| up.exists()));
    assert!(bench.server.admin().exists(&bench.key));
    shell.0.kill().unwrap();
    shell.0.wait().unwrap();
    assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
}

#[test]
fn hold_tells_its_shell_of_a_loss() {
    let bench = Bench::new("told");
    let up = bench.file("up");
    let text = format!(
        "trap 'echo told; exit 4' TERM; eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\"; \
         echo > {}; while :; do sleep 0.05; done",
        up.display()
    );
    let mut shell = start(script(&bench, "sh", &text));
    assert!(becomes_true(|| up.exists()));
    assert!(bench.server.admin().del(&bench.key));
    shell.end().code(4).stdout_is("told\n");
}

#[test]
fn hold_of_a_busy_lock_fails_in_the_script() {
    let bench = Bench::new("busy");
    let _held = bench.hold(&[]);
    let text = "eval \"$(redismutex hold -n -E 75 $K)\" || echo \"no: $?\"";
    output(script(&bench, "sh", text)).code(0).stdout_is("no: 75\n").stderr_has("busy");
}

#[test]
fn hold_that_cannot_tell_its_variables_gives_the_lock_back() {
    let bench = Bench::new("full");
    let text = "redismutex hold $K > /dev/full; echo $?; redismutex run -n $K echo free";
    output(script(&bench, "sh", text)).code(0).stdout_is("70\nfree\n");
}

#[test]
fn hold_in_a_subshell_ends_with_the_subshell() {
    let bench = Bench::new("inner");
    let text = "(eval \"$(redismutex hold --expiry $ENDLESS $K)\"; echo held); \
                redismutex run -w $PATIENCE $K echo free";
    for shell in shells() {
        output(script(&bench, shell, text)).code(0).stdout_is("held\nfree\n");
    }
}

#[test]
fn hold_keeps_several_locks_each_with_its_own_token() {
    let bench = Bench::new("two");
    let text = "eval \"$(redismutex hold $K-1)\" || exit; one=$REDISMUTEX_VALUE; \
                eval \"$(redismutex hold $K-2)\" || exit; two=$REDISMUTEX_VALUE; \
                redismutex run -n $K-1 true; redismutex run -n $K-2 true; \
                redismutex release $K-1 --value $one; redismutex run -n $K-1 echo first; \
                redismutex run -n $K-2 true && exit 9; \
                redismutex release $K-2 --value $two; redismutex run -n $K-2 echo second";
    for shell in shells() {
        output(script(&bench, shell, text)).code(0).stdout_is("first\nsecond\n");
    }
}

#[test]
fn hold_in_a_script_that_runs_itself_ends_with_the_inner_one() {
    let bench = Bench::new("deep");
    let file = bench.file("script");
    // Both shells have the same command line.
    let text = "depth=${depth:-0}; \
                eval \"$(redismutex hold --expiry $ENDLESS $K-$depth)\" || exit; \
                if [ $depth = 0 ]; then depth=1 $SHELL $0; \
                redismutex run -w $PATIENCE $K-1 echo free; fi; \
                redismutex run -n $K-0 true || echo \"held at $depth\"";
    std::fs::write(&file, text).unwrap();
    for shell in shells() {
        let mut command = script(&bench, "sh", "exec $SHELL $FILE");
        command.env("SHELL", shell).env("FILE", &file);
        let said = output(command).code(0);
        said.stdout_is("held at 1\nfree\nheld at 0\n");
    }
}

#[test]
fn hold_for_nobody_and_release_of_nothing_say_so() {
    let bench = Bench::new("nobody");
    // No system gives a number as large as that.
    let hold = output(bench.program(&["hold", "--pid", "2147483647", &bench.key]));
    hold.code(2).stdout_is("/bin/sh -c 'exit 2'\n").stderr_has("2147483647");
    assert!(!bench.server.admin().exists(&bench.key));
    let release = output(bench.program(&["release", &bench.key, "--value", ""]));
    release.code(79).stderr_has("--value");
}

#[test]
fn release_by_value_touches_no_other_lock() {
    let bench = Bench::new("two");
    let text = "eval \"$(redismutex hold $K:a)\"; eval \"$(redismutex hold $K:b)\"; \
                redismutex release $K:a --value \"$REDISMUTEX_VALUE\"; echo $?; \
                redismutex run -n $K:b true; echo $?";
    output(script(&bench, "bash", text)).code(0).stdout_is("79\n1\n");
}

#[test]
fn hold_keeps_no_descriptor_of_its_caller() {
    let bench = Bench::new("fd");
    let text = "(exec 3>&1; eval \"$(redismutex hold --pid 0 $K)\"; \
                echo \"$REDISMUTEX_VALUE\" > $DIR) | cat; \
                redismutex release $K --value \"$(cat $DIR)\"; echo $?";
    let mut command = script(&bench, "bash", text);
    command.env("DIR", bench.file("value"));
    output(command).code(0).stdout_is("0\n");
}

#[test]
fn hold_for_a_process_ends_with_that_process() {
    let bench = Bench::new("pid");
    let mut job = Command::new("sleep").arg("600").spawn().unwrap();
    let words = ["hold", "--expiry", ENDLESS, "--pid", &job.id().to_string(), &bench.key];
    output(bench.program(&words)).code(0).stdout_has("REDISMUTEX_VALUE=");
    output(bench.run(&["-n"], &["true"])).code(1);
    job.kill().unwrap();
    job.wait().unwrap();
    output(bench.run(&["-w", patience()], &["true"])).code(0);
}

#[test]
fn hold_keeps_the_lock_until_the_step_of_a_killed_shell_has_ended() {
    let ended = "date +%s.%N > $D/new; mv $D/new $D/ended";
    for step in [
        format!("sh -c '{PAUSE}; sleep 1; {ended}'"),
        // A copy of the shell, which knows the lock only as a variable.
        format!("true | while {PAUSE}; sleep 0.5; sleep 0.5; do {ended}; break; done"),
    ] {
        let bench = Bench::new("step");
        let text =
            format!("eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; {step}; true");
        let mut shell = start(script(&bench, "sh", &text));
        granted_after_the_end(&bench, shell.pid());
        shell.end().code(143);
    }
}

#[test]
fn hold_does_not_wait_for_what_a_script_leaves_in_the_background() {
    let bench = Bench::new("left");
    let text = "eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; \
                sleep 600 > /dev/null 2>&1 & echo $!";
    let left = output(script(&bench, "sh", text)).code(0).stdout;
    output(bench.run(&["-w", patience()], &["true"])).code(0);
    let left = nix::unistd::Pid::from_raw(left.trim().parse().unwrap());
    nix::sys::signal::kill(left, nix::sys::signal::Signal::SIGKILL).unwrap();
}

#[test]
fn hold_does_not_wait_for_a_background_job_that_is_scheduled_late() {
    let bench = Bench::new("late");
    // `set -m` gives the job no signs of `&`. It stays a runnable copy of the shell, like a fork
    // that has had no CPU yet, and ignores SIGINT only after `go`.
    let text = "eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; set -m; \
                (while [ -d $D ] && [ ! -e $D/go ]; do :; done; trap '' INT; \
                while [ -d $D ]; do sleep 0.1; done) > /dev/null 2>&1 &";
    output(script(&bench, "bash", text)).code(0);
    // Several polls after the end of the shell.
    std::thread::sleep(Duration::from_secs(1));
    assert!(bench.server.admin().exists(&bench.key), "it may still be a step");
    std::fs::write(bench.file("go"), "").unwrap();
    output(bench.run(&["-w", patience()], &["true"])).code(0);
}
