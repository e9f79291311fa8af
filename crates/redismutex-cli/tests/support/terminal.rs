//! A pseudo-terminal on which a test types and reads.

use super::{becomes_true, exit_code};
use nix::pty::{OpenptyResult, Winsize, openpty};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};

/// A pseudo-terminal with a program on it.
pub(crate) struct Terminal {
    pub(crate) child: Child,
    keys: File,
    shown: Arc<Mutex<String>>,
}

impl Terminal {
    #[cfg(target_os = "linux")]
    pub(crate) fn start(command: &Command) -> Self {
        Self::with_columns(command, 100)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn with_columns(command: &Command, columns: u16) -> Self {
        Self::open(columns, |slave| on_terminal(command, slave))
    }

    /// Runs the program on a terminal that is too wide to wrap a line. It is not the controlling
    /// terminal, because macOS has no `setsid` command.
    pub(crate) fn call(url: &str, args: &[&str]) -> Self {
        Self::open(1000, |slave| spawn_on(super::program_at(url, args), slave))
    }

    fn open(columns: u16, spawn: impl FnOnce(&File) -> Child) -> Self {
        let size = Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        let OpenptyResult { master, slave } = openpty(&size, None).unwrap();
        let child = spawn(&File::from(slave));
        let keys = File::from(master);
        let shown = Arc::new(Mutex::new(String::new()));
        let (mut screen, seen) = (keys.try_clone().unwrap(), shown.clone());
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = screen.read(&mut buffer) {
                seen.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
        });
        Self { child, keys, shown }
    }

    pub(crate) fn shown(&self) -> String {
        self.shown.lock().unwrap().clone()
    }

    #[track_caller]
    pub(crate) fn shows(&self, what: &str) {
        assert!(becomes_true(|| self.shown().contains(what)), "no {what:?} in {:?}", self.shown());
    }

    pub(crate) fn press(&mut self, keys: &[u8]) {
        self.keys.write_all(keys).unwrap();
    }

    #[track_caller]
    pub(crate) fn ends(&mut self, code: i32) {
        let mut status = None;
        let has_ended = becomes_true(|| {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        assert!(has_ended, "it runs on: {:?}", self.shown());
        assert_eq!(status.and_then(exit_code), Some(code), "{:?}", self.shown());
    }

    /// Asserts that the program exits with `code`, and that `line` is the last one that it shows.
    #[track_caller]
    pub(crate) fn ends_with_line(&mut self, code: i32, line: &str) {
        self.ends(code);
        let is_last = || self.shown().lines().last() == Some(line);
        assert!(becomes_true(is_last), "{line:?} is not last in {:?}", self.shown());
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The program as the leader of a session on the terminal that is behind `slave`.
#[cfg(target_os = "linux")]
pub(crate) fn on_terminal(command: &Command, slave: &File) -> Child {
    // setsid makes the terminal on standard input the controlling one.
    let mut outer = Command::new("setsid");
    outer.args(["--ctty", "--wait"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    spawn_on(outer, slave)
}

fn spawn_on(mut command: Command, slave: &File) -> Child {
    if command.get_envs().all(|(name, _)| name != "TERM") {
        command.env("TERM", "xterm-256color");
    }
    let end = || slave.try_clone().unwrap();
    command.stdin(end()).stdout(end()).stderr(end());
    command.spawn().unwrap()
}
