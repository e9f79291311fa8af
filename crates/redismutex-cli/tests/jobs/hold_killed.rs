//! `hold` when its shell or one of its own processes is killed, and `release` without a server.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, becomes_true, installed, is_alive, output, patience, read, script, start,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::Duration;

fn in_parallel<T: Send>(cases: impl IntoIterator<Item = T>, test: fn(T)) {
    std::thread::scope(|scope| {
        cases.into_iter().for_each(|it| drop(scope.spawn(move || test(it))));
    });
}

/// The pid in a file that a script writes.
fn pid_in(bench: &Bench, name: &str) -> i32 {
    let file = bench.file(name);
    assert!(becomes_true(|| file.exists() && read(&file).ends_with('\n')));
    read(&file).trim().parse().unwrap()
}

/// A field of /proc/PID/status.
fn status(pid: i32, name: &str) -> String {
    let all = read(format!("/proc/{pid}/status").as_ref());
    all.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned()
}

#[test]
fn hold_outlasts_any_step_of_a_killed_shell() {
    let cases =
        ["", "trap '' INT;"].map(|trap| ["</dev/null", "env -i", "setsid -w"].map(|it| (trap, it)));
    in_parallel(cases.concat(), |(trap, prefix)| {
        let bench = Bench::new("step");
        let text = format!(
            "exec </dev/zero >/dev/null 2>&1; {trap} \
             eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; \
             {prefix} sh -c 'echo $$ > step; exec sleep 600'; true"
        );
        let mut command = script(&bench, "bash", &text);
        command.current_dir(bench.dir.path());
        let mut shell = start(command);
        let step = pid_in(&bench, "step");
        // The holder records the step at a poll that finds the shell asleep.
        assert!(becomes_true(|| status(shell.pid(), "State:").starts_with('S')));
        let holder = keepers(&bench)[0];
        let sleeps = || status(holder, "voluntary_ctxt_switches:").parse::<u64>().unwrap();
        let before = sleeps();
        assert!(becomes_true(|| sleeps() >= before + 4), "the holder does not poll");
        shell.signal(Signal::SIGTERM);
        shell.end().code(143);
        // Several polls after the end of the shell.
        std::thread::sleep(Duration::from_secs(1));
        let is_held = bench.server.admin().exists(&bench.key);
        kill(Pid::from_raw(step), Signal::SIGKILL).unwrap();
        assert!(is_held, "{trap} {prefix}");
        assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
    });
}

#[test]
fn hold_does_not_wait_for_a_background_job_that_resets_sigint() {
    let bench = Bench::new("job");
    let text = "exec </dev/zero; eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; \
                env --default-signal=INT sleep 600 >/dev/null 2>&1 & echo $!; sleep 0.6; true";
    let job = output(script(&bench, "sh", text)).code(0).stdout.trim().parse().unwrap();
    let next = output(bench.run(&["-w", patience()], &["true"]));
    kill(Pid::from_raw(job), Signal::SIGKILL).unwrap();
    next.code(0);
}

/// The holder of this test's key, its guardian, and the background run.
fn keepers(bench: &Bench) -> Vec<i32> {
    let file = |pid: i32, name| {
        let bytes = std::fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let mut pids = entries.filter_map(|it| it.file_name().to_str()?.parse().ok());
    let holder = pids.find(|it| {
        file(*it, "comm") == "lock-holder\n" && file(*it, "environ").contains(&bench.key)
    });
    let parent =
        |pid: &i32| file(*pid, "stat").rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok();
    std::iter::successors(holder, parent).take(3).collect()
}

#[test]
fn hold_ends_the_script_and_says_why_when_one_of_its_processes_is_killed() {
    let cases = [Signal::SIGTERM, Signal::SIGKILL].map(|signal| [0, 1, 2].map(|it| (signal, it)));
    in_parallel(cases.concat(), |(signal, victim)| {
        let bench = Bench::new("killed");
        let text = "eval \"$(timeout $PATIENCE redismutex hold --expiry $ENDLESS $K)\" || exit; \
                    sh -c 'echo $$ > step; exec sleep 600'; echo went on";
        let mut command = script(&bench, "sh", text);
        command.current_dir(bench.dir.path());
        let mut shell = start(command);
        let step = pid_in(&bench, "step");
        kill(Pid::from_raw(keepers(&bench)[victim]), signal).unwrap();
        assert!(becomes_true(|| !bench.server.admin().exists(&bench.key) || !is_alive(step)));
        assert!(!is_alive(step), "{signal} to process {victim} freed the lock under the step");
        shell.end().code(143).stdout_is("").stderr_has("the lock was lost");
    });
}

/// No thread of a stopped process wakes anybody, so only the guardian's own clock is left.
#[test]
fn hold_ends_the_step_in_time_when_its_background_run_is_stopped() {
    let bench = Bench::new("frozen");
    let text = "eval \"$(redismutex hold --expiry 4s $K)\" || exit; \
                sh -c 'echo $$ > step; exec sleep 600'; echo went on";
    let mut command = script(&bench, "sh", text);
    command.current_dir(bench.dir.path());
    let mut shell = start(command);
    let step = pid_in(&bench, "step");
    let run = Pid::from_raw(keepers(&bench)[2]);
    kill(run, Signal::SIGSTOP).unwrap();
    bench.assert_told_before_the_next(step);
    kill(run, Signal::SIGCONT).unwrap();
    shell.end().code(143).stdout_is("");
}

#[test]
fn hold_of_a_busy_lock_has_its_exit_code_in_fish() {
    let bench = Bench::new("busy");
    let _held = bench.hold(&[]);
    for shell in installed(&["fish"]) {
        output(script(&bench, shell, "redismutex hold -n -E 75 $K | source; or exit")).code(75);
    }
}

#[test]
fn release_needs_no_url_for_a_local_hold() {
    let (bench, other) = (Bench::new("url"), Bench::new("other"));
    for redis_url in [String::new(), other.server.url().to_string()] {
        let text = "U=$REDISMUTEX_URL; unset REDISMUTEX_URL; \
                    eval \"$(redismutex hold --url $U $K)\"; redismutex release $K && \
                    eval \"$(redismutex hold -n --url $U $K)\" && \
                    redismutex release $K --value $REDISMUTEX_VALUE && \
                    redismutex run -n --url $U $K echo free";
        let mut command = script(&bench, "sh", text);
        command.env("REDIS_URL", redis_url);
        output(command).code(0).stdout_is("free\n");
    }
}

#[test]
fn release_of_a_local_hold_reports_a_loss() {
    let bench = Bench::new("lost");
    let text = "eval \"$(redismutex hold -q $K)\"; redismutex release --force --yes $K; \
                redismutex release $K";
    output(script(&bench, "sh", text)).code(79);
}

#[test]
fn release_in_a_trap_does_not_wait_for_the_holder_that_ends_the_script() {
    let bench = Bench::new("trap");
    let text = "eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\"; \
                trap 'sleep 0.3; redismutex release $K; exit $?' TERM; \
                redismutex release --force --yes $K; sleep 600 & wait";
    output(script(&bench, "sh", text)).code(79);
}
