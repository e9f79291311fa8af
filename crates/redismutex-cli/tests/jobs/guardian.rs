//! The command is ended in time, even if the program that holds its lock is stopped or killed.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, Logged, Running, SHORT_LEASE, becomes_true, binary, full_pipe, is_alive,
    output, parent, patience, read, start,
};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const EXPIRY: [&str; 2] = ["--expiry", "4s"];

fn kill(pid: i32, signal: Signal) {
    nix::sys::signal::kill(Pid::from_raw(pid), signal).unwrap();
}

#[test]
fn command_is_told_in_time_when_the_holder_is_stopped() {
    let bench = Bench::new("stop");
    let mut held = bench.hold(&EXPIRY);
    held.process.signal(Signal::SIGSTOP);
    bench.assert_told_before_the_next(held.command);
    held.process.signal(Signal::SIGCONT);
    held.process.end().code(79).stderr_has("stopped");
}

/// No thread of a stopped process wakes anybody, so only the guardian's own clock is left.
fn assert_told_in_time_when_stopped(subcommand: &[&str]) {
    let bench = Bench::new("frozen");
    let up = bench.file("up");
    let script = format!("echo $$ > {0}.tmp; mv {0}.tmp {0}; exec sleep 600", up.display());
    let words = [subcommand, &EXPIRY, &[&bench.key, "--", "sh", "-c", &script]].concat();
    let holder = start(bench.program(&words));
    assert!(becomes_true(|| up.exists()));
    holder.signal(Signal::SIGSTOP);
    bench.assert_told_before_the_next(read(&up).trim().parse().unwrap());
}

#[test]
fn command_is_told_in_time_when_once_is_stopped() {
    assert_told_in_time_when_stopped(&["once", "--every", "1h"]);
}

#[test]
fn command_is_told_in_time_when_lead_is_stopped() {
    assert_told_in_time_when_stopped(&["lead"]);
}

#[test]
fn command_is_told_in_time_when_the_holder_is_killed() {
    let bench = Bench::new("kill");
    let mut held = bench.hold(&EXPIRY);
    held.process.0.kill().unwrap();
    bench.assert_told_before_the_next(held.command);
}

#[test]
fn children_of_the_command_end_when_the_holder_is_killed() {
    let bench = Bench::new("orphans");
    let file = bench.file("pids");
    // One has lost its parent, one does not obey.
    let script = format!(
        "(sleep 600 & echo $! >> {0}); sh -c 'trap \"\" TERM; echo $$ >> {0}; while :; do sleep 0.05; done'; true",
        file.display()
    );
    let mut held = bench.hold_with(&["--expiry", ENDLESS, "--kill-after", "300ms"], &script);
    assert!(becomes_true(|| file.exists() && read(&file).lines().count() == 2));
    held.process.0.kill().unwrap();
    for pid in read(&file).lines() {
        let pid = pid.parse().unwrap();
        assert!(becomes_true(|| !is_alive(pid)), "{pid} works on without the lock");
    }
}

#[test]
fn command_of_another_user_ends_when_the_holder_is_killed() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("uid");
    let file = bench.file("pid");
    std::fs::write(&file, "").unwrap();
    let script = format!("echo $$ > {}; exec setpriv --reuid 65534 sleep 600", file.display());
    let mut held = bench.hold_with(&["--expiry", ENDLESS], &script);
    let changed =
        || read(format!("/proc/{}/status", held.command).as_ref()).contains("Uid:\t65534");
    assert!(becomes_true(changed));
    held.process.0.kill().unwrap();
    assert!(becomes_true(|| !is_alive(held.command)), "it runs on as another user");
}

/// The program as nobody, whose command becomes root: nobody may not signal it.
#[test]
fn command_that_may_not_be_signalled_is_not_called_ended() {
    use std::os::unix::fs::PermissionsExt as _;
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("root");
    std::fs::set_permissions(bench.dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    let (ours, become_root) = (bench.file("redismutex"), bench.file("setpriv"));
    // With `fs::copy`, a child that another test forks meanwhile would keep the file open for
    // writing until its own exec, and ours would fail with ETXTBSY.
    let install = |mode: &str, from: &Path, to: &Path| {
        assert!(
            Command::new("install").args(["-m", mode]).args([from, to]).status().unwrap().success()
        );
    };
    install("755", binary(), &ours);
    install("4755", Path::new("/usr/bin/setpriv"), &become_root);
    let (up, go) = (bench.file("up"), bench.file("go"));
    let script = format!(
        "echo > {}; while [ ! -e {} ]; do sleep 0.05; done; exit 3",
        up.display(),
        go.display()
    );
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "65534", "--clear-groups"]).arg(&ours);
    command.args(["run", "--expiry", SHORT_LEASE, &bench.key, "--"]).arg(&become_root);
    command.args(["--reuid", "0", "sh", "-c", &script]).env("REDISMUTEX_URL", bench.server.url());
    let mut run = Logged::start(command);
    assert!(becomes_true(|| up.exists()));
    assert!(bench.server.admin().del(&bench.key));
    run.says("another user's");
    std::fs::write(&go, "").unwrap();
    let said = run.end().code(79);
    assert!(!said.stderr.contains("was sent SIGTERM"), "{said:?}");
}

#[test]
fn command_ends_when_its_guardian_is_killed() {
    let bench = Bench::new("guard");
    let mut held = bench.hold(&["--kill-after", "300ms"]);
    let guardian = parent(held.command);
    assert_ne!(guardian, held.process.pid());
    kill(guardian, Signal::SIGKILL);
    held.process.end().code(70).stderr_has("killed");
    assert!(!is_alive(held.command) && !bench.server.admin().exists(&bench.key));
}

#[test]
fn guardian_survives_a_kill_by_the_name_of_the_command() {
    let bench = Bench::new("pkill");
    let (job, pid) = (bench.file("job.sh"), bench.file("pid"));
    std::fs::write(&job, "sleep 600 & echo $! > $0.tmp; mv $0.tmp ${0%/*}/pid; wait").unwrap();
    let mut run = start(bench.run(&["--expiry", ENDLESS], &["sh", job.to_str().unwrap()]));
    assert!(becomes_true(|| pid.exists()));
    let child = read(&pid).trim().parse().unwrap();
    // Those that `pkill -9 -f job.sh` would pick.
    let mut named = vec![run.pid(), parent(parent(child)), parent(child)];
    named.retain(|pid| read(format!("/proc/{pid}/cmdline").as_ref()).contains("job.sh"));
    for pid in named {
        // The guardian may have ended the command already.
        let _ = nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
    run.end().code(137);
    assert!(becomes_true(|| !is_alive(child)), "it works on without the lock");
}

#[test]
fn command_ends_when_its_guardian_is_stopped_and_the_lock_lost() {
    let bench = Bench::new("asleep");
    let mut held = bench.hold(&["--expiry", SHORT_LEASE]);
    kill(parent(held.command), Signal::SIGSTOP);
    assert!(bench.server.admin().del(&bench.key));
    held.process.end().code(79);
    assert!(!is_alive(held.command));
}

#[test]
fn job_that_was_stopped_as_a_whole_ends_when_it_goes_on() {
    let bench = Bench::new("group");
    let run = bench.run(&["--expiry", SHORT_LEASE], &["sh", "-c", "echo > \"$0\"; exec sleep 600"]);
    let up = bench.file("up");
    let mut command = Command::new("setsid");
    command.arg(run.get_program()).args(run.get_args()).arg(&up);
    command.env("REDISMUTEX_URL", bench.server.url());
    let mut run = start(command);
    assert!(becomes_true(|| up.exists()));
    let group = Pid::from_raw(run.pid());
    nix::sys::signal::killpg(group, Signal::SIGSTOP).unwrap();
    output(bench.run(&["-w", patience()], &["true"])).code(0);
    nix::sys::signal::killpg(group, Signal::SIGCONT).unwrap();
    run.end().code(79);
}

#[test]
fn full_pipe_on_stderr_holds_up_neither_start_nor_end() {
    let bench = Bench::new("full");
    let (_reader, errors) = full_pipe();
    let up = bench.file("up");
    let script = format!("trap '' TERM; echo > {}; while :; do sleep 0.05; done", up.display());
    let busy = bench.hold(&[]);
    let options = ["--json", "--expiry", SHORT_LEASE, "--kill-after", "300ms"];
    let mut command = bench.run(&options, &["sh", "-c", &script]);
    command.stderr(Stdio::from(errors.try_clone().unwrap())).stdout(Stdio::null());
    let mut run = Running(command.spawn().unwrap());
    // It waits first, for long enough to say so.
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    std::thread::sleep(Duration::from_millis(1500));
    busy.process.signal(Signal::SIGTERM);
    assert!(becomes_true(|| up.exists()), "the command never began");
    assert!(bench.server.admin().del(&bench.key));
    run.end().code(79);
    drop(busy);
}

#[test]
fn first_process_of_a_container_reaps_orphans() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("pid-1");
    // Orphans of the command, and of a process that somebody else brought into the container.
    let script = "for i in 1 2 3 4 5; do (true & sleep 0.01 &); done; sleep 0.5; \
                  while grep -qs ') Z ' /proc/[0-9]*/stat; do sleep 0.02; done; \
                  tr '\\0' ' ' < /proc/1/cmdline";
    let run = bench.run(&[], &["sh", "-c", script]);
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
    command.arg(run.get_program()).args(run.get_args()).env("REDISMUTEX_URL", bench.server.url());
    // The command ends only when no zombie is left.
    output(command).code(0).stdout_has("redismutex run");
}

#[test]
fn run_works_without_proc() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("no-proc");
    let bin = binary().display();
    let script = format!(
        "umount -l /proc && test ! -e /proc/self && {bin} run {} -- sh -c 'echo ran; exit 4'",
        bench.key
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", &script]);
    command.env("REDISMUTEX_URL", bench.server.url());
    command.stdout(Stdio::from(File::create(bench.file("out")).unwrap())).stderr(Stdio::null());
    let status = command.status().unwrap();
    assert_eq!((status.code(), &*read(&bench.file("out"))), (Some(4), "ran\n"));
}

#[test]
fn background_processes_of_the_command_do_not_keep_the_lock() {
    let bench = Bench::new("daemon");
    let pid = bench.file("pid");
    let script = format!("sleep 600 >/dev/null 2>&1 & echo $! > {}", pid.display());
    output(bench.run(&[], &["sh", "-c", &script])).code(0);
    assert!(!bench.server.admin().exists(&bench.key));
    let daemon: i32 = read(&pid).trim().parse().unwrap();
    assert!(is_alive(daemon), "what was meant to stay was killed");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(daemon), Signal::SIGKILL).unwrap();
}
