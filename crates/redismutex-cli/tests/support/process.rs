//! Child processes that end with their test, and the state of other processes.

use super::{CommandOutput, becomes_true, read};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use redismutex_testkit::PATIENCE;
use std::io::{PipeReader, PipeWriter, Read as _, Write as _};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Runs a command to its end, as [`Running::end`] does.
pub(crate) fn output(command: Command) -> CommandOutput {
    start(command).end()
}

/// Starts it, with standard output and error to be read later.
pub(crate) fn start(mut command: Command) -> Running {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    Running(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
}

/// A process that does not outlive the test.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.0.id()).unwrap()
    }

    pub(crate) fn signal(&self, signal: nix::sys::signal::Signal) {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.pid()), signal).unwrap();
    }

    /// Waits for its end; after [`PATIENCE`] it is killed and the test fails. Standard output and
    /// error must be short enough for a pipe.
    pub(crate) fn end(&mut self) -> CommandOutput {
        self.end_within(PATIENCE)
    }

    pub(crate) fn end_within(&mut self, limit: Duration) -> CommandOutput {
        let until = Instant::now() + limit;
        let status = loop {
            if let Some(status) = self.0.try_wait().unwrap() {
                break status;
            }
            if Instant::now() > until {
                let (out, err) = (so_far(self.0.stdout.take()), so_far(self.0.stderr.take()));
                panic!("it did not end; stdout: {out:?}, stderr: {err:?}");
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        let mut said = CommandOutput::from(Output { status, stdout: vec![], stderr: vec![] });
        if let Some(mut out) = self.0.stdout.take() {
            out.read_to_string(&mut said.stdout).unwrap();
        }
        if let Some(mut err) = self.0.stderr.take() {
            err.read_to_string(&mut said.stderr).unwrap();
        }
        said
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The text in a pipe whose writer still runs.
fn so_far(pipe: Option<impl std::io::Read + std::os::fd::AsFd>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
        let _ = pipe.read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A pipe that is full, so that a write blocks until the test reads.
pub(crate) fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).unwrap();
    while writer.write(&[b'x'; 4096]).is_ok() {}
    while writer.write(b"x").is_ok() {}
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::empty())).unwrap();
    (reader, writer)
}

/// A process whose standard error can be read while it runs.
pub(crate) struct Logged {
    pub(crate) process: Running,
    log: tempfile::NamedTempFile,
}

impl Logged {
    pub(crate) fn start(mut command: Command) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        command.stdout(Stdio::piped()).stderr(log.reopen().unwrap());
        Self { process: Running(command.spawn().unwrap()), log }
    }

    /// Standard error so far.
    pub(crate) fn said(&self) -> String {
        read(self.log.path())
    }

    /// Waits until standard error has `text`.
    #[track_caller]
    pub(crate) fn says(&self, text: &str) {
        assert!(becomes_true(|| self.said().contains(text)), "no {text:?} in {:?}", self.said());
    }

    pub(crate) fn end(&mut self) -> CommandOutput {
        let said = self.process.end();
        CommandOutput { stderr: read(self.log.path()), ..said }
    }

    pub(crate) fn terminate(&mut self) -> CommandOutput {
        self.process.signal(nix::sys::signal::Signal::SIGTERM);
        self.end()
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("standard error: {}", read(self.log.path()));
        }
    }
}

/// Whether the process exists and has not ended, from /proc or else from `ps`.
pub(crate) fn is_alive(pid: i32) -> bool {
    let state = if std::path::Path::new("/proc/self").exists() {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next())
    } else {
        let ps = Command::new("/bin/ps").args(["-o", "stat=", "-p", &pid.to_string()]).output();
        String::from_utf8_lossy(&ps.unwrap().stdout).trim_start().chars().next()
    };
    state.is_some_and(|state| state != 'Z' && state != 'X')
}

/// The parent of a process, from /proc.
pub(crate) fn parent(pid: i32) -> i32 {
    let stat = read(format!("/proc/{pid}/stat").as_ref());
    let (_, rest) = stat.rsplit_once(") ").unwrap();
    rest.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Whether the process with this `/proc/PID/status` has ended, or has a SIGTERM pending.
pub(crate) fn is_ending(status: &str) -> bool {
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let pending = field("ShdPnd:").map_or(0, |mask| u64::from_str_radix(mask, 16).unwrap());
    field("State:").is_none_or(|state| state.starts_with(['Z', 'X']))
        || pending & 1 << (nix::libc::SIGTERM - 1) != 0
}
