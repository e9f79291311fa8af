//! `hold` in a script that is PID 1 of a container, which no signal without a handler reaches.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, in_container, installed, output, shells, until};
use nix::unistd::Uid;
use std::thread;

const HOLD: &str = "redismutex hold --expiry $SHORT_LEASE $K";
const STEP: &str = "sh -c 'echo > $D/up; exec sleep 600'";

/// Starts `text` as PID 1, and deletes its lock during [`STEP`].
fn lose(bench: &Bench, shell: &str, text: &str) -> Logged {
    let container = Logged::start(in_container(bench, shell, text));
    until("the step runs", || bench.file("up").exists());
    assert!(bench.server.admin().del(&bench.key));
    container
}

#[test]
fn loss_ends_the_script_before_its_next_step() {
    if !Uid::effective().is_root() {
        return;
    }
    let first_lines = [
        format!("eval \"$({HOLD})\""),
        format!("eval $({HOLD} --pid $$)"),
        format!("lock=$(timeout $ENDLESS {HOLD}); eval \"$lock\""),
    ];
    for first in &first_lines {
        thread::scope(|scope| {
            for shell in shells() {
                scope.spawn(move || {
                    let text = format!("{first} || exit; {STEP}; echo {shell} went on");
                    let bench = Bench::new("pid-1");
                    std::fs::write(bench.file("entry"), text).unwrap();
                    let said = lose(&bench, "sh", &format!("exec {shell} $D/entry -c")).end();
                    let said = said.code(79).stdout_is("").stderr_has("the lock was lost");
                    assert!(!said.stderr.contains("--init"), "{said:?}");
                });
            }
        });
    }
}

#[test]
fn last_command_of_a_string_is_pid_one_as_without_a_lock() {
    if !Uid::effective().is_root() {
        return;
    }
    for shell in shells() {
        let is_pid_one = ["echo :", "redismutex hold $K"].map(|first| {
            let text = format!("eval \"$({first})\"; /bin/sh -c 'echo $$'");
            output(in_container(&Bench::new("last"), shell, &text)).code(0).stdout == "1\n"
        });
        assert_eq!(is_pid_one[0], is_pid_one[1], "{shell}");
    }
}

#[test]
fn own_trap_decides_at_a_loss() {
    if !Uid::effective().is_root() {
        return;
    }
    let trap = "trap 'exit 7' TERM";
    for first in [format!("{trap}; eval \"$({HOLD})\""), format!("eval \"$({HOLD})\"; {trap}")] {
        lose(&Bench::new("own-trap"), "sh", &format!("{first}; {STEP}; sleep 5")).end().code(7);
    }
}

#[test]
fn term_without_a_loss_is_still_ignored() {
    if !Uid::effective().is_root() {
        return;
    }
    let text = "eval \"$(redismutex hold $K)\"; (sleep 0.1; kill 1; sleep 0.1) & wait $!; echo $?";
    for shell in shells() {
        let bench = Bench::new("term");
        output(in_container(&bench, shell, text)).code(0).stdout_is("0\n").stderr_is("");
    }
}

#[test]
fn output_has_no_trap_for_fish_or_below_pid_one() {
    if !Uid::effective().is_root() {
        return;
    }
    for shell in installed(&["sh", "fish"]) {
        let text = match shell {
            "fish" => "redismutex hold $K | cat",
            _ => "sh -c 'echo \"$(redismutex hold $K)\"'; exit",
        };
        let said = output(in_container(&Bench::new("plain"), shell, text)).stdout_has("export");
        assert!(said.stdout.lines().all(|line| line.starts_with("export")), "{said:?}");
    }
}

#[test]
fn job_after_exec_is_said_to_run_on_and_its_steps_are_stopped() {
    if !Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("exec");
    // The second step outlasts a stall of the holder, but would end before its SIGKILL after 5 s.
    let job = format!("{STEP}; sleep 4 && echo worked; eval \"$PAUSE\"");
    std::fs::write(bench.file("job"), job).unwrap();
    let mut container = lose(&bench, "sh", &format!("eval \"$({HOLD})\"; exec sh $D/job"));
    container.says("PID 1 ignores SIGTERM");
    std::fs::write(bench.file("go"), "").unwrap();
    container.end().stdout_is("").stderr_has("`redismutex run`").stderr_has("--init");
}
