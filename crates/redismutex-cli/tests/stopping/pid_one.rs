//! A signal ends each command alike as PID 1 of a container and as another process, although the
//! kernel drops the signals for which PID 1 has no handler.

use crate::scene::is_root;
use crate::support::{ENDLESS, Logged, binary, call, client, held, read, until};
use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use nix::sys::signal::kill;
use nix::unistd::Pid;
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{Proxy, Server, random_key};
use std::process::{Command, Stdio};
use std::{fs, thread};

const SIGNALS: [Signal; 4] = [SIGTERM, SIGINT, SIGHUP, SIGQUIT];

const RUN: &str = "run --wait-for-server $ENDLESS $JOB";
const JOBS: [&str; 4] =
    [RUN, "once --every 1h --wait $ENDLESS $JOB", "once --every 1h --repeat $JOB", "lead $JOB"];
/// As PID 1 it has no script, so it ends as soon as it has the lock.
const HOLD: &str = "hold --pid 0 $KEY";
const TOOLS: [&str; 6] =
    ["ls", "inspect $KEY", "wait $KEY", "release --force --yes $KEY", "pause", "doctor"];

const JOB_CODE: i32 = 7;
/// Runs until its input ends.
const JOB: &str = "echo > started; read _; exit $JOB_CODE";

/// One command in a PID namespace, and the signal that it will get.
struct Case<'a> {
    server: &'a Server,
    line: &'a str,
    signal: Signal,
    is_pid_one: bool,
    proxy: Proxy,
    key: String,
    dir: tempfile::TempDir,
}

/// Calls `check` for each line and signal, with the command as PID 1 and as its child.
fn cross(lines: &[&str], signals: &[Signal], check: impl Fn(&Case<'_>) + Sync) {
    if !is_root() {
        return;
    }
    let server = Server::start();
    for line in lines {
        thread::scope(|scope| {
            for (signal, is_pid_one) in signals.iter().flat_map(|it| [(*it, false), (*it, true)]) {
                let case = Case {
                    server: &server,
                    line,
                    signal,
                    is_pid_one,
                    proxy: Proxy::start(server.address()),
                    key: random_key(),
                    dir: tempfile::tempdir().unwrap(),
                };
                let name = format!("{line}, {signal}, PID 1: {is_pid_one}");
                let check = &check;
                thread::Builder::new()
                    .name(name)
                    .spawn_scoped(scope, move || check(&case))
                    .unwrap();
            }
        });
    }
}

impl Case<'_> {
    fn command(&self) -> Command {
        fs::write(self.dir.path().join("job"), JOB).unwrap();
        // The PID is read while /proc is still that of the test.
        let script = format!(
            r#"cd "$DIR"; ulimit -c 0; read pid _ < /proc/self/stat; echo $pid > pid
            exec unshare --mount-proc env --default-signal $IGNORE "$PROGRAM" {}"#,
            self.line
        );
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child"]);
        if !self.is_pid_one {
            command.args(["sh", "-c", r#""$@"; exit $?"#, "init"]);
        }
        command.args(["sh", "-c", &script]).stdin(Stdio::piped());
        command.env("REDISMUTEX_URL", self.proxy.url());
        command.env("PROGRAM", binary()).env("DIR", self.dir.path()).env("KEY", &self.key);
        command.env("JOB", format!("--json --expiry {ENDLESS} {} -- sh job", self.key));
        command.env("JOB_CODE", JOB_CODE.to_string()).env("ENDLESS", ENDLESS).env("IGNORE", "");
        command
    }

    fn start(&self) -> Logged {
        Logged::start(self.command())
    }

    fn send_signal(&self) {
        let pid = read(&self.dir.path().join("pid")).trim().parse().unwrap();
        kill(Pid::from_raw(pid), self.signal).unwrap();
    }

    /// Sends the signal while the server has not yet answered the process that `start` starts.
    fn signal_while_connecting<T>(&self, start: impl FnOnce() -> T) -> T {
        self.proxy.accept_and_hang();
        let process = start();
        until("it connects", || self.proxy.connections() > 0);
        self.send_signal();
        process
    }

    fn signal_code(&self) -> i32 {
        128 + self.signal as i32
    }

    fn has_started(&self) -> bool {
        self.dir.path().join("started").exists()
    }

    fn is_locked(&self) -> bool {
        self.server.admin().exists(&self.key)
    }

    fn assert_survives_while_connecting(&self, mut command: Command) {
        command.stdin(Stdio::null());
        let mut process = self.signal_while_connecting(|| Logged::start(command));
        self.proxy.heal();
        process.end().code(JOB_CODE);
    }
}

#[test]
fn every_command_that_waits_for_a_server_is_tried() {
    let tested_apart = ["top", "exporter"];
    let without_url = ["local", "completions", "man", "help"];
    let lines = [&JOBS[..], &[HOLD], &TOOLS, &tested_apart, &without_url].concat();
    let help = call("", &["--help"]).code(0).stdout;
    let rows = help.split_once("Commands:\n").unwrap().1.lines();
    for row in rows.take_while(|row| !row.is_empty()).filter(|row| !row.starts_with("   ")) {
        let name = row.split_whitespace().next();
        assert!(lines.iter().any(|line| line.split(' ').next() == name), "{row}");
    }
}

#[test]
fn signal_ends_a_command_that_connects() {
    cross(&[&JOBS[..], &[HOLD], &TOOLS].concat(), &SIGNALS, |case| {
        let mut process = case.signal_while_connecting(|| case.start());
        // `lead` and `once --repeat` look for a signal when their try has ended.
        case.proxy.cut();
        process.end().code(case.signal_code());
    });
}

#[test]
fn job_does_not_start_when_the_server_answers_after_the_signal() {
    cross(&JOBS, &[SIGTERM], |case| {
        let mut process = case.signal_while_connecting(|| case.start());
        case.proxy.heal();
        drop(process.process.0.stdin.take());
        process.end().code(case.signal_code());
        assert!(!case.has_started());
    });
}

#[test]
fn ignored_signal_stays_ignored() {
    cross(&[RUN], &SIGNALS, |case| {
        let mut command = case.command();
        command.env("IGNORE", format!("--ignore-signal={}", case.signal));
        case.assert_survives_while_connecting(command);
    });
}

#[test]
fn signal_command_only_survives_hup_but_not_term() {
    let line = "run --wait-for-server $ENDLESS --signal-command-only $JOB";
    cross(&[line], &[SIGHUP], |case| case.assert_survives_while_connecting(case.command()));
    cross(&[line], &[SIGTERM], |case| {
        case.signal_while_connecting(|| case.start()).end().code(case.signal_code());
    });
}

#[test]
fn signal_ends_a_tool_that_watches_a_lock() {
    cross(&["wait $KEY", "ls --watch $KEY >&2"], &SIGNALS, |case| {
        let _holder = held(case.server, &case.key, "rival");
        let mut process = case.start();
        process.says("rival");
        case.send_signal();
        process.end().code(case.signal_code());
    });
}

#[test]
fn signal_ends_a_running_job_and_frees_its_lock() {
    cross(&JOBS, &SIGNALS, |case| {
        let mut process = case.start();
        until("the job runs", || case.has_started());
        case.send_signal();
        process.end().code(case.signal_code()).stderr_has(r#""exited""#);
        assert!(!case.is_locked());
    });
}

#[test]
fn exporter_exits_with_0_on_term_and_int() {
    cross(&["exporter --listen 127.0.0.1:0"], &SIGNALS, |case| {
        let code = if matches!(case.signal, SIGTERM | SIGINT) { 0 } else { case.signal_code() };
        case.signal_while_connecting(|| case.start()).end().code(code);
        case.proxy.heal();
        let mut process = case.start();
        process.says("metrics are at");
        case.send_signal();
        process.end().code(code);
    });
}

/// After a signal, the cleanup that these tests expect has a time limit.
mod timed {
    use super::*;

    #[test]
    fn signal_ends_a_wait_and_leaves_the_queue() {
        cross(&[&JOBS[..], &[HOLD]].concat(), &SIGNALS, |case| {
            let _holder = held(case.server, &case.key, "rival");
            let observer = client(case.server, "observer");
            let is_queued = || !observer.inspect(&case.key).unwrap().waiters.is_empty();
            let mut process = case.start();
            until("it is in the queue", is_queued);
            case.send_signal();
            process.end().code(case.signal_code());
            assert!(!is_queued());
            assert!(!case.has_started());
        });
    }

    #[test]
    fn signal_during_the_release_keeps_the_exit_code_of_the_job() {
        cross(&JOBS, &SIGNALS, |case| {
            let mut process = case.start();
            until("the job runs", || case.has_started());
            case.proxy.blackhole(Direction::Both);
            drop(process.process.0.stdin.take());
            process.says(r#""exited""#);
            case.send_signal();
            process.says("interrupted the wait for the server");
            case.proxy.heal();
            process.end().code(JOB_CODE);
            until("the lock is free", || !case.is_locked());
        });
    }

    #[test]
    #[cfg(feature = "top")]
    fn signal_ends_top_and_restores_the_screen() {
        use crate::support::Terminal;
        const ENTER_SCREEN: &str = "\x1b[?1049h";
        const LEAVE_SCREEN: &str = "\x1b[?1049l";
        cross(&["top"], &SIGNALS, |case| {
            let start = || Terminal::start(&case.command());
            case.signal_while_connecting(start).ends(case.signal_code());
            case.proxy.heal();
            let mut terminal = start();
            terminal.shows(ENTER_SCREEN);
            case.send_signal();
            terminal.ends(case.signal_code());
            terminal.shows(LEAVE_SCREEN);
        });
    }
}
