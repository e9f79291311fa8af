//! `top` on a terminal of its own.

use crate::early_keys::declare_a_minute;
use crate::support::{
    behind_plain_key, call, client, held, make_large, program_at, ran_once, until,
};
use nix::fcntl::OFlag;
use nix::pty::{Winsize, grantpt, openpty, posix_openpt, ptsname_r, unlockpt};
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The program on a terminal: what it wrote so far, and the keyboard.
struct Screen {
    child: Child,
    keys: File,
    written: Arc<Mutex<Vec<u8>>>,
    /// `top` writes only the cells that change, so a text may be in pieces in `written`.
    emulator: Arc<Mutex<vt100::Parser>>,
    terminal: std::os::fd::OwnedFd,
}

impl Screen {
    fn open(server: &Server, args: &[&str]) -> Self {
        Self::on("xterm-256color", &server.bare_url(), args)
    }

    fn on(kind: &str, url: &str, args: &[&str]) -> Self {
        let size = Winsize { ws_row: 24, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
        let pty = openpty(Some(&size), None).unwrap();
        let end = || File::from(pty.slave.try_clone().unwrap());
        let mut command = program_at(url, args);
        command.env("TERM", kind).stdin(end()).stdout(end()).stderr(end());
        let child = command.spawn().unwrap();
        let keys = File::from(pty.master);
        let mut screen = keys.try_clone().unwrap();
        let written = Arc::new(Mutex::new(Vec::new()));
        let [rows, columns] = [size.ws_row, size.ws_col].map(|it| it.try_into().unwrap());
        let emulator = Arc::new(Mutex::new(vt100::Parser::new(rows, columns, 0)));
        let (seen, shown) = (written.clone(), emulator.clone());
        thread::spawn(move || {
            let mut piece = [0; 4096];
            // Ends when the last end of the terminal is closed.
            while let Ok(length @ 1..) = screen.read(&mut piece) {
                seen.lock().unwrap().extend_from_slice(&piece[..length]);
                shown.lock().unwrap().process(&piece[..length]);
            }
        });
        Self { child, keys, written, emulator, terminal: pty.slave }
    }

    fn shows(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.written.lock().unwrap()).contains(text)
            || self.emulator.lock().unwrap().screen().contents().contains(text)
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    fn is_raw(&self) -> bool {
        !tcgetattr(&self.terminal).unwrap().local_flags.contains(LocalFlags::ICANON)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

const ALTERNATE: &str = "\x1b[?1049h";
const BACK: &str = "\x1b[?1049l";

#[test]
fn top_shows_the_locks_and_gives_the_terminal_back() {
    let server = Server::start();
    let _lock = held(&server, "deploy/production", "ci-4:51");
    for leave in ["q", "\x03"] {
        let mut screen = Screen::open(&server, &["top", "--delay", "0.05"]);
        until("the lock is shown", || screen.shows("deploy/production") && screen.shows("ci-4:51"));
        assert!(screen.shows(ALTERNATE) && screen.is_raw());
        let _later = held(&server, "later", "second");
        until("a new lock is shown", || screen.shows("later"));
        screen.press(leave);
        until("it ends", || screen.child.try_wait().unwrap().is_some());
        assert!(screen.child.wait().unwrap().success());
        until("the screen is as before", || screen.shows(BACK));
        assert!(!screen.is_raw());
    }
}

#[test]
fn top_shows_a_plain_key_on_which_a_client_waits() {
    let server = Server::start();
    behind_plain_key(&server, "legacy", || {
        let screen = Screen::open(&server, &["top", "--delay", "0.05"]);
        until("the key is shown", || screen.shows("legacy"));
    });
}

#[test]
fn top_shows_both_ends_of_a_pause() {
    let server = Server::builder().persist(true).start();
    declare_a_minute(&server.url(), &server);
    server.restart();
    call(&server.url(), &["run", "-n", "report:2", "true"]).code(69);
    let screen = Screen::open(&server, &["top"]);
    until("it shows the last end", || screen.shows("paused for up to"));
    until("it shows the first end", || screen.shows("keys with leases of at most 7s"));
}

#[test]
fn top_shows_no_negative_rate_for_an_empty_database() {
    let server = Server::start();
    let screen = Screen::open(&server, &["top"]);
    until("the summary is shown", || screen.shows("found"));
    assert!(screen.shows("0.0") && !screen.shows("-0.0"));
}

#[test]
fn top_says_that_it_scans_until_it_knows_the_locks() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let proxy = Proxy::start(server.address());
    let delay = Action::DelayReply(Duration::from_secs(600));
    proxy.rule(Rule::when(Matcher::command("SCAN")).then(delay));
    let screen = Screen::on("xterm", &proxy.bare_url(), &["top"]);
    until("it is drawn", || screen.shows("Quit"));
    assert!(screen.shows("scanning") && !screen.shows("found"));
    until("the reason is shown", || screen.shows("answer"));
    assert!(!screen.shows("found"));
}

#[test]
fn top_opens_a_lock_without_waiting_for_the_next_scan() {
    let server = Server::start();
    ran_once(&server, "build", "nightly", 3);
    let _lock = held(&server, "build", "first");
    let mut screen = Screen::open(&server, &["top", "--delay", "1h"]);
    until("the lock is shown", || screen.shows("build"));
    screen.press("\r");
    until("the last run is shown", || screen.shows("nightly"));
}

#[test]
fn ls_of_our_own_locks_suggests_no_pattern_on_a_terminal() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let mut screen = Screen::open(&server, &["ls"]);
    assert!(screen.child.wait().unwrap().success());
    // The terminal echoes this after all output of `ls`.
    screen.press("END");
    until("all output is read", || screen.shows("END"));
    assert!(screen.shows("build") && !screen.shows("pattern"));
}

#[test]
fn slow_ls_shows_progress_only_on_a_terminal_and_erases_it() {
    let server = Server::start();
    make_large(&server);
    let _lock = held(&server, "build", "me");
    let proxy = Proxy::start(server.address());
    let delay = Action::DelayReply(Duration::from_millis(300));
    proxy.rule(Rule::when(Matcher::command("SCAN")).then(delay));
    let mut piped = program_at(&proxy.bare_url(), &["ls"]);
    piped.env("TERM", "xterm").stdout(Stdio::piped()).stderr(Stdio::piped());
    let piped = piped.spawn().unwrap();
    let json = Screen::on("xterm", &proxy.bare_url(), &["ls", "--json"]);
    let plain = Screen::on("xterm", &proxy.bare_url(), &["ls"]);
    until("progress is shown", || plain.shows("000 keys scanned"));
    proxy.clear_rules();
    until("the list replaces it", || plain.shows("\r\x1b[KKEY") && plain.shows("build"));
    until("the JSON is shown", || json.shows("build"));
    assert!(!json.shows("\x1b"));
    let piped = piped.wait_with_output().unwrap();
    assert!(piped.stdout.starts_with(b"KEY") && piped.stderr.is_empty(), "{piped:?}");
}

#[test]
fn live_views_of_a_large_database_are_paced_and_say_so() {
    let server = Server::start();
    make_large(&server);
    server.admin().cmd(&["SET", "job:1", "token"]);
    let calls = [["top", "job:*", "--delay=0.05"], ["ls", "job:*", "--watch=0.05"]];
    for screen in calls.map(|args| Screen::open(&server, &args)) {
        until("the lock and the notice are shown", || {
            screen.shows("job:1") && screen.shows("late")
        });
    }
}

#[test]
fn top_shows_the_present_and_former_holders_of_a_semaphore() {
    let server = Server::start();
    let acquire = |label| client(&server, label).with_limit(3).acquire("api").unwrap();
    let [_first, _second, last] = ["first", "second", "XYZ"].map(acquire);
    let mut screen = Screen::open(&server, &["top", "--delay", "0.05"]);
    until("the usage is shown", || screen.shows("permits:"));
    assert!(!screen.shows("XYZ"));
    screen.press("\r");
    until("each holder is shown", || screen.shows("XYZ"));
    last.release().unwrap();
    until("it is a former holder", || screen.shows("XYZ,"));
}

#[test]
fn top_gives_the_terminal_back_when_it_is_killed() {
    let server = Server::start();
    let mut screen = Screen::open(&server, &["top"]);
    // Blanks are not written: the screen is blank where nothing was.
    until("it is drawn", || screen.shows("found"));
    kill(Pid::from_raw(screen.child.id() as i32), Signal::SIGTERM).unwrap();
    until("it ends", || screen.child.try_wait().unwrap().is_some());
    until("the screen is as before", || screen.shows(BACK));
    assert!(!screen.is_raw());
}

#[test]
fn top_ends_by_the_signal_that_ended_it() {
    let server = Server::start();
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        let mut screen = Screen::open(&server, &["top"]);
        until("it is drawn", || screen.shows("found"));
        kill(Pid::from_raw(screen.child.id() as i32), signal).unwrap();
        until("it ends", || screen.child.try_wait().unwrap().is_some());
        // As a shell shows it.
        let status = screen.child.wait().unwrap();
        let shown = status.code().or(status.signal().map(|signal| 128 + signal));
        assert_eq!(shown, Some(128 + signal as i32));
        assert!(!screen.is_raw());
    }
}

#[test]
fn top_ends_with_its_terminal() {
    let server = Server::start();
    // With HUP ignored, as below nohup, only the terminal itself tells.
    for before in ["", "trap '' HUP; "] {
        // Opened so that no program that another test starts meanwhile keeps the terminal open.
        let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
        let mut screen = posix_openpt(flags).unwrap();
        grantpt(&screen).and_then(|()| unlockpt(&screen)).unwrap();
        let mut slave = File::options();
        slave.read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits());
        let slave = slave.open(ptsname_r(&screen).unwrap()).unwrap();
        let end = || Stdio::from(slave.try_clone().unwrap());
        let script = format!("{before}exec {} top", env!("CARGO_BIN_EXE_redismutex"));
        let mut command = Command::new("sh");
        command.args(["-c", &script]).env("REDISMUTEX_URL", server.url()).env("TERM", "xterm");
        let mut child = command.stdin(end()).stdout(end()).stderr(end()).spawn().unwrap();
        drop((command, slave));
        let mut seen = Vec::new();
        while !String::from_utf8_lossy(&seen).contains(ALTERNATE) {
            let mut piece = [0; 4096];
            let length = screen.read(&mut piece).unwrap();
            seen.extend_from_slice(&piece[..length]);
        }
        drop(screen);
        until("it ends", || child.try_wait().unwrap().is_some());
    }
}

#[test]
fn top_says_how_old_the_picture_of_a_silent_server_is() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let mut screen = Screen::open(&server, &["top", "--delay", "0.05"]);
    until("the lock is shown", || screen.shows("build"));
    let paused = server.pause();
    until("the age is shown", || screen.shows("as of "));
    screen.press("q");
    until("it ends", || screen.child.try_wait().unwrap().is_some());
    paused.resume();
}

#[test]
fn top_opens_a_lock_with_its_waiters() {
    let server = Server::start();
    ran_once(&server, "build", "nightly", 3);
    let lock = held(&server, "build", "first");
    thread::scope(|scope| {
        scope.spawn(|| drop(client(&server, "second").acquire("build").unwrap()));
        let mut screen = Screen::open(&server, &["top", "--delay", "0.05"]);
        until("the lock is shown", || screen.shows("build"));
        screen.press("\r");
        until("the waiter is shown", || screen.shows("second"));
        // Drawn with the waiter.
        until("the last run is shown", || screen.shows("nightly"));
        lock.release().unwrap();
        screen.press("q");
        until("it ends", || screen.child.try_wait().unwrap().is_some());
    });
}

#[test]
fn top_lists_line_by_line_on_a_dumb_terminal() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let screen = Screen::on("dumb", &server.url(), &["top"]);
    until("the lock is shown", || screen.shows("build"));
    assert!(!screen.shows("\x1b"));
}

#[test]
fn top_survives_a_server_that_goes_away() {
    let server = Server::start();
    let _lock = held(&server, "build", "me");
    let mut screen = Screen::open(&server, &["top", "--delay", "0.05"]);
    until("the lock is shown", || screen.shows("build"));
    server.kill9();
    until("the reason is shown", || screen.shows("no answer"));
    screen.press("q");
    until("it ends", || screen.child.try_wait().unwrap().is_some());
}

#[test]
fn top_without_a_terminal_names_what_needs_none() {
    let server = Server::start();
    let output = call(&server.url(), &["top"]);
    assert!(output.code == 2 && output.stderr.contains("ls --watch"), "{output:?}");
}

#[test]
fn wait_shows_a_line_and_takes_it_away() {
    let server = Server::start();
    let lock = held(&server, "build", "web-1:7");
    let mut screen = Screen::open(&server, &["wait", "build"]);
    until("the line is shown", || screen.shows("held by web-1:7"));
    lock.release().unwrap();
    until("it ends", || screen.child.try_wait().unwrap().is_some());
    until("the line is gone", || {
        String::from_utf8_lossy(&screen.written.lock().unwrap()).ends_with("\r\x1b[K")
    });
}
