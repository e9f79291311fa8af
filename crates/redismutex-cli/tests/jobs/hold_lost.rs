//! A lock of `hold` that is lost: whatever works under it is ended, and is told why.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, Terminal, await_renewal, becomes_true, in_container, is_alive, output, patience, read,
    script, start, without_proc,
};
use redismutex_testkit::Proxy;
use redismutex_testkit::proxy::Direction;
use std::process::Command;

/// The step of a script: its pid is in the file once it runs.
fn step(bench: &Bench, body: &str) -> String {
    let pid = bench.file("pid");
    // One that stays must not keep our pipes open.
    let body =
        format!("exec > /dev/null 2>&1; echo $$ > {0}.tmp; mv {0}.tmp {0}; {body}", pid.display());
    format!("sh -c '{body}'")
}

fn pid_of_step(bench: &Bench) -> i32 {
    let pid = bench.file("pid");
    assert!(becomes_true(|| pid.exists()), "the step did not begin");
    read(&pid).trim().parse().unwrap()
}

#[test]
fn hold_ends_the_running_step_before_the_next_is_granted() {
    let bench = Bench::new("step");
    let proxy = Proxy::start(bench.server.address());
    let step = step(&bench, "exec sleep 600");
    let text = format!("eval \"$(redismutex hold --expiry 4s $K)\" || exit; {step}; echo went on");
    let mut command = script(&bench, "sh", &text);
    command.env("REDISMUTEX_URL", proxy.bare_url());
    let mut shell = start(command);
    let step = pid_of_step(&bench);
    proxy.blackhole(Direction::Both);
    bench.assert_told_before_the_next(step);
    shell.end().code(143).stdout_is("");
}

#[test]
fn hold_tells_its_shell_why_the_lock_was_lost() {
    let bench = Bench::new("why");
    let step = step(&bench, "exec sleep 600");
    // A shell becomes its last step, and this one is silent.
    let text =
        format!("eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\" || exit; {step}; true");
    let mut shell = start(script(&bench, "sh", &text));
    pid_of_step(&bench);
    assert!(bench.server.admin().del(&bench.key));
    shell.end().code(143).stderr_has("deleted");
}

#[test]
fn hold_kills_a_step_that_does_not_obey() {
    let bench = Bench::new("deaf");
    let step = step(&bench, "trap \"\" TERM; while :; do sleep 0.05; done");
    let text = format!(
        "eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\" || exit; \
         {step}; echo went on"
    );
    let mut shell = start(script(&bench, "sh", &text));
    let step = pid_of_step(&bench);
    assert!(bench.server.admin().del(&bench.key));
    shell.end().stdout_is("");
    assert!(becomes_true(|| !is_alive(step)));
}

#[test]
fn hold_ends_the_step_of_a_killed_shell_when_the_lock_is_lost() {
    let bench = Bench::new("left");
    let step = step(&bench, "exec sleep 600");
    let text =
        format!("eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\" || exit; {step}; true");
    let mut shell = start(script(&bench, "sh", &text));
    let step = pid_of_step(&bench);
    shell.signal(nix::sys::signal::Signal::SIGKILL);
    shell.end().code(137);
    // Longer than the holder takes to see that.
    std::thread::sleep(std::time::Duration::from_secs(1));
    await_renewal(&bench.server.admin(), &bench.key);
    assert!(is_alive(step) && bench.server.admin().del(&bench.key), "the lock was given back");
    assert!(becomes_true(|| !is_alive(step)), "it works on without the lock");
}

#[test]
fn hold_without_proc_asks_for_the_shell() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("no-proc");
    let text = "{ eval \"$(redismutex hold $K)\" || exit 9; }";
    without_proc(&bench, text).code(9).stderr_has("--pid $$");
    assert!(!bench.server.admin().exists(&bench.key));
    // Longer than the holder takes to see that its shell has ended.
    let text = "{ eval \"$(redismutex hold --expiry $ENDLESS --pid $$ $K)\" || exit 9; sleep 1; \
                redismutex run -n $K true; echo $?; \
                redismutex release $K --value $REDISMUTEX_VALUE; echo $?; \
                redismutex run -w $PATIENCE $K echo free; }";
    without_proc(&bench, text).code(0).stdout_is("1\n0\nfree\n");
    let text = "{ eval \"$(redismutex hold --expiry $ENDLESS --pid $$ $K)\" || exit 9; }";
    without_proc(&bench, text).code(0);
    output(bench.run(&["-w", patience()], &["true"])).code(0);
}

#[test]
fn hold_that_is_misspelt_fails_in_the_script() {
    let bench = Bench::new("typo");
    for wrong in ["--no-such-option", "--pid 2147483647", "--url nonsense", "--expiry soon"] {
        let text = format!("eval \"$(redismutex hold {wrong} $K)\" || echo \"no: $?\"");
        output(script(&bench, "sh", &text)).code(0).stdout_is("no: 2\n");
    }
}

#[test]
fn hold_ends_what_a_prompt_runs_and_leaves_the_prompt() {
    let bench = Bench::new("prompt");
    let mut plain = script(&bench, "bash", "");
    plain.env("PS1", "> ");
    let mut shell = Command::new("bash");
    shell.args(["--norc", "--noprofile"]);
    for (name, value) in plain.get_envs() {
        shell.env(name, value.unwrap_or_default());
    }
    let mut terminal = Terminal::start(&shell);
    terminal.press(b"eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\"\n");
    let step = step(&bench, "trap \"\" TERM; while :; do sleep 0.05; done");
    terminal.press(format!("{step}\n").as_bytes());
    let step = pid_of_step(&bench);
    assert!(bench.server.admin().del(&bench.key));
    terminal.shows("the lock was lost");
    assert!(becomes_true(|| !is_alive(step)));
    // Killed it would be by now.
    std::thread::sleep(std::time::Duration::from_millis(300));
    terminal.press(b"echo still $((40 + 2))\n");
    terminal.shows("still 42");
}

/// If the lock were lost, everything that this process has started would be ended.
#[test]
fn hold_refuses_the_first_process_of_the_system() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("init");
    // Started by the first process, as systemd does, and with that as the named one.
    let text = "setsid --wait redismutex hold $K; echo $?; \
                setsid --wait redismutex hold --pid 1 $K; echo $?; \
                redismutex run -n $K echo free";
    let said = output(in_container(&bench, "sh", text)).code(0);
    let said = said.stdout_is("/bin/sh -c 'exit 2'\n2\n/bin/sh -c 'exit 2'\n2\nfree\n");
    said.stderr_has("no shell runs this").stderr_has("--pid 1 is the whole system");
    // As by `docker exec`, without a parent in the container: 0 would hold the lock for ever.
    output(in_container(&bench, "sh", "exec redismutex hold $K"))
        .code(2)
        .stdout_is("/bin/sh -c 'exit 2'\n");
}
