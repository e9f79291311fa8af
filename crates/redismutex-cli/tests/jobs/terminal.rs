//! On a terminal: the status line of a wait, Ctrl-C and job control, and confirmations.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, Logged, SHORT_LEASE, Terminal, UNHURRIED, becomes_true, binary, exit_code,
    granted_after_the_end, is_alive, on_terminal, output, read, slow_to_end,
};
use nix::fcntl::OFlag;
use nix::pty::{grantpt, posix_openpt, ptsname_r, unlockpt};
use nix::sys::signal::Signal;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn a_wait_shows_a_line_that_is_gone_when_we_get_the_lock() {
    let bench = Bench::new("line");
    let go = bench.file("go");
    let mut held = bench.hold_with(
        &["--label", "web-3 deploy"],
        &format!("while [ ! -e {} ]; do sleep 0.01; done", go.display()),
    );
    let mut waiter = Terminal::start(&bench.run(&[], &["echo", "got it"]));
    waiter.shows("held by web-3 deploy");
    waiter.shows("next");
    std::fs::write(&go, "").unwrap();
    held.process.end().code(0);
    waiter.ends(0);
    waiter.shows("got it");
    let shown = waiter.shown();
    let (before, after) = shown.rsplit_once("web-3 deploy").unwrap();
    assert!(after.contains("\r\x1b[K") && after.trim_end().ends_with("got it"), "{after:?}");
    assert!(!before.contains('\n') && before.starts_with(['\r', '\x1b']), "{before:?}");
}

#[test]
fn a_short_wait_shows_nothing() {
    let bench = Bench::new("short");
    let began = Instant::now();
    let mut run = Terminal::start(&bench.run(&[], &["echo", "at once"]));
    run.ends(0);
    run.shows("at once");
    // The line is due after a second, also if a stall made the wait so long.
    let is_due = began.elapsed() >= Duration::from_secs(1);
    assert!(is_due || run.shown().trim_end() == "at once", "{:?}", run.shown());
}

#[test]
fn with_no_color_the_line_is_plain() {
    let bench = Bench::new("plain");
    let held = bench.hold(&["--label", "web-3 deploy"]);
    let mut command = bench.run(&[], &["echo", "got it"]);
    command.env("NO_COLOR", "1");
    let mut waiter = Terminal::start(&command);
    waiter.shows("web-3 deploy");
    held.process.signal(Signal::SIGTERM);
    waiter.ends(0);
    waiter.shows("got it");
    assert!(!waiter.shown().contains('\x1b'), "{:?}", waiter.shown());
}

#[test]
fn without_a_terminal_the_line_is_plain() {
    let bench = Bench::new("pipe");
    let _held = bench.hold(&["--label", "web-3 deploy"]);
    let mut waiter = Logged::start(bench.run(&[], &["true"]));
    waiter.says("waiting");
    let said = waiter.terminate().code(143);
    assert!(!said.stderr.contains('\x1b'), "{said:?}");
    let said = output(bench.run(&["-w", "1.5", "--quiet"], &["true"])).code(1);
    assert!(!said.stderr.contains("waiting"), "{said:?}");
}

#[test]
fn a_status_descriptor_hears_of_the_wait_on_a_terminal_too() {
    let bench = Bench::new("told");
    let held = bench.hold(&["--label", "web-3 deploy"]);
    let file = bench.file("status");
    let bin = binary().display();
    let line = format!("{bin} run --status-fd 3 {} true 3> {}", bench.key, file.display());
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).env("REDISMUTEX_URL", bench.server.url());
    let mut shell = Terminal::start(&shell);
    shell.shows("\x1b[2mwaiting");
    assert!(becomes_true(|| read(&file).contains("web-3")));
    held.process.signal(Signal::SIGTERM);
    shell.ends(0);
    let told = read(&file);
    assert!(told.contains("\"event\":\"waiting\"") && told.contains("web-3"), "{told}");
}

#[test]
fn control_c_in_a_wait_for_a_free_lock_takes_the_line_away() {
    let bench = Bench::new("look");
    let _held = bench.hold(&["--label", "web-3 deploy"]);
    let mut waiter = Terminal::start(&bench.program(&["wait", &bench.key]));
    waiter.shows("held by web-3 deploy");
    // Cut at the edge, as the line of `run` is.
    waiter.shows("\x1b[?7l");
    waiter.press(b"\x03");
    waiter.ends(130);
    assert!(becomes_true(|| waiter.shown().ends_with("\r\x1b[K")), "{:?}", waiter.shown());
}

#[test]
fn control_c_while_waiting_gives_130_and_leaves_the_queue() {
    let bench = Bench::new("ctrl-c");
    let _held = bench.hold(&[]);
    let mut waiter = Terminal::start(&bench.run(&[], &["true"]));
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    waiter.press(b"\x03");
    waiter.ends(130);
    assert!(bench.server.admin().keys_matching("*queue").is_empty());
}

#[test]
fn control_c_reaches_the_command_once() {
    let bench = Bench::new("once");
    let script = "trap 'echo caught; n=$((n+1))' INT; echo ready; \
                  while [ -z \"$n\" ]; do sleep 0.02; done; sleep 0.3; echo $n times; exit 7";
    let mut run = Terminal::start(&bench.run(&[], &["sh", "-c", script]));
    run.shows("ready");
    run.press(b"\x03");
    run.ends(7);
    run.shows("times");
    assert_eq!(run.shown().matches("caught").count(), 1, "{:?}", run.shown());
    assert!(!bench.server.admin().exists(&bench.key));
}

#[test]
fn control_c_ends_a_loop_of_the_shell_around_it() {
    let bench = Bench::new("loop");
    let run = bench.run(&[], &["sh", "-c", "echo round; exec sleep 600"]);
    let mut shell = Command::new("bash");
    shell.args(["-c", "while :; do \"$@\"; done; echo after", "bash"]);
    shell.arg(run.get_program()).args(run.get_args()).env("REDISMUTEX_URL", bench.server.url());
    let mut shell = Terminal::start(&shell);
    shell.shows("round");
    shell.press(b"\x03");
    shell.ends(130);
    assert_eq!(shell.shown().matches("round").count(), 1, "{:?}", shell.shown());
}

#[test]
fn control_s_holds_up_neither_start_nor_end() {
    let bench = Bench::new("ctrl-s");
    let mut held = bench.hold(&["--label", "web-3"]);
    let up = bench.file("up");
    let script = format!("echo > {}; exec sleep 600", up.display());
    let mut waiter =
        Terminal::start(&bench.run(&["--expiry", SHORT_LEASE], &["sh", "-c", &script]));
    waiter.shows("held by web-3");
    waiter.press(b"\x13");
    // Long enough for an update of the line to be held up.
    std::thread::sleep(Duration::from_millis(1100));
    held.process.signal(Signal::SIGTERM);
    held.process.end().code(143);
    assert!(becomes_true(|| up.exists()), "the command never began");
    assert!(bench.server.admin().del(&bench.key));
    waiter.ends(79);
}

#[test]
fn control_z_stops_the_job_and_fg_goes_on() {
    let bench = Bench::new("ctrl-z");
    let pid = bench.file("pid");
    let line = format!(
        "{} run {} -- sh -c 'echo $$ > {}; read line; echo \"[$line]\"'\n",
        binary().display(),
        bench.key,
        pid.display()
    );
    let mut shell = Command::new("bash");
    shell.args(["--norc", "--noediting", "-i"]).env("REDISMUTEX_URL", bench.server.url());
    let mut shell = Terminal::start(&shell);
    shell.press(line.as_bytes());
    assert!(becomes_true(|| pid.exists() && !read(&pid).is_empty()));
    shell.press(b"\x1a");
    shell.shows("Stopped");
    // On a busy machine the command may be the last to stop, and would read what is typed.
    let stat = format!("/proc/{}/stat", read(&pid).trim());
    assert!(becomes_true(|| read(stat.as_ref()).contains(") T ")));
    shell.press(b"fg\n");
    shell.press(b"hello\n");
    shell.shows("[hello]");
    shell.press(b"exit\n");
    shell.ends(0);
}

#[test]
fn the_end_of_the_terminal_is_passed_on_to_the_command() {
    let bench = Bench::new("hang-up");
    let up = bench.file("up");
    let script = format!("echo $$ > {0}.tmp; mv {0}.tmp {0}; exec sleep 600", up.display());
    // The leader of the session, as under `ssh -t` or `xterm -e`: the system tells only it.
    // Opened so that no program that another test starts meanwhile keeps the terminal open.
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let terminal = posix_openpt(flags).unwrap();
    grantpt(&terminal).and_then(|()| unlockpt(&terminal)).unwrap();
    let slave = File::options()
        .read(true)
        .write(true)
        .custom_flags(OFlag::O_NOCTTY.bits())
        .open(ptsname_r(&terminal).unwrap())
        .unwrap();
    let mut leader = on_terminal(&bench.run(&[], &["sh", "-c", &script]), &slave);
    drop(slave);
    assert!(becomes_true(|| up.exists()));
    let command: i32 = read(&up).trim().parse().unwrap();
    drop(terminal);
    assert!(becomes_true(|| leader.try_wait().unwrap().is_some()), "it runs on without a terminal");
    assert_eq!(exit_code(leader.wait().unwrap()), Some(129));
    assert!(!is_alive(command) && !bench.server.admin().exists(&bench.key));
}

#[test]
fn lock_on_a_terminal_is_held_until_all_processes_have_ended() {
    let bench = Bench::new("slow-tty");
    let script = slow_to_end(&bench);
    let run = Terminal::start(&bench.run(&UNHURRIED, &["sh", "-c", &script]));
    let pid = i32::try_from(run.child.id()).unwrap();
    granted_after_the_end(&bench, pid);
}

#[test]
fn the_command_may_read_the_terminal() {
    let bench = Bench::new("tty");
    let script = "test -t 0 && test -t 1 && echo ready && read line && echo \"[$line]\"";
    let mut run = Terminal::start(&bench.run(&[], &["sh", "-c", script]));
    run.shows("ready");
    run.press(b"hello\n");
    run.ends(0);
    run.shows("[hello]");
}

#[test]
fn release_by_force_asks_a_person() {
    let bench = Bench::new("ask");
    let _held = bench.hold(&["--label", "victim"]);
    for (answer, code, taken) in [("n\n", 1, false), ("\n", 1, false), ("y\n", 0, true)] {
        let mut ask = Terminal::start(&bench.program(&["release", "--force", &bench.key]));
        ask.shows("victim");
        ask.shows("[y/N]");
        ask.press(answer.as_bytes());
        ask.ends(code);
        assert_eq!(!bench.server.admin().exists(&bench.key), taken, "{answer:?}");
    }
}

#[test]
fn release_by_force_takes_it_from_nobody_else_than_was_shown() {
    let bench = Bench::new("other");
    let admin = bench.server.admin();
    for (answer, code, stays) in [("n\n", 1, true), ("y\n", 0, false)] {
        admin.cmd(&["SET", &bench.key, "one"]);
        let mut ask = Terminal::start(&bench.program(&["release", "--force", &bench.key]));
        ask.shows("[y/N]");
        admin.cmd(&["SET", &bench.key, "other"]);
        ask.press(b"y\n");
        ask.shows("changed hands");
        assert!(admin.exists(&bench.key), "nobody was asked about this one");
        assert!(becomes_true(|| ask.shown().matches("[y/N]").count() == 2), "{:?}", ask.shown());
        ask.press(answer.as_bytes());
        ask.ends(code);
        assert_eq!(admin.exists(&bench.key), stays, "{answer:?}");
    }
}

#[test]
fn loss_on_a_terminal_ends_all_processes_of_the_command() {
    let bench = Bench::new("family");
    let (file, up) = (bench.file("pid"), bench.file("up"));
    // One that obeys and one that does not, below a shell that only waits.
    let script = format!(
        "sleep 600 & echo $! > {0}; sh -c 'trap \"\" TERM; echo $$ >> {0}; echo > {1}; \
         while :; do sleep 0.05; done'; true",
        file.display(),
        up.display()
    );
    let run =
        bench.run(&["--expiry", SHORT_LEASE, "--kill-after", "300ms"], &["sh", "-c", &script]);
    // Below a shell that stays: at the end of a session the system ends what is left by itself.
    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$@\"; echo ended with $?; read line", "sh"]);
    shell.arg(run.get_program()).args(run.get_args());
    for (name, value) in run.get_envs() {
        shell.env(name, value.unwrap_or_default());
    }
    let shell = Terminal::start(&shell);
    assert!(becomes_true(|| up.exists()), "{:?}", shell.shown());
    assert!(bench.server.admin().del(&bench.key));
    shell.shows("ended with 79");
    for pid in read(&file).lines() {
        let pid = pid.parse().unwrap();
        assert!(!is_alive(pid), "{pid} lives on without the lock");
    }
}
