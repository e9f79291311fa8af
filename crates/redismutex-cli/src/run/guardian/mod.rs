//! The guardian: a small process that runs the command, knows when the lease ends, and ends the
//! command in time, even if the program that holds the lock is stopped or killed.
//!
//! Knows how the program starts it and talks to it. Must not know locks.
//!
//! The program may be stopped, killed, or stuck; the guardian talks to no server and writes to no
//! terminal, so that nothing holds it up. It is this very program in another mode: see `watch`.

mod job;
mod monitor;
mod protocol;
mod signal_log;

pub(crate) use monitor::step;
pub(super) use protocol::{BootInstant, MessageReader, Notice, Request};

use super::program::Program;
use crate::args::OnLost;
use crate::exit::{Failure, OTHER};
use crate::identity::ourselves;
use crate::server;
use clap::ValueEnum as _;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::io::{self, IoSlice, PipeWriter};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const SUBCOMMAND: &str = "__guard";
/// What `ps` shows. Without the name of the program in it: `pkill redismutex` is for the program.
const PROCESS_NAME: &str = "lock-guardian";
/// The guardian reads at once, unless it is stopped.
const SEND_TIMEOUT: Duration = Duration::from_millis(200);

/// What to do when the lock is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LossPolicy {
    pub(super) on_lost: OnLost,
    pub(super) kill_after: Duration,
}

/// Where the command prints, if not where we do.
pub(super) struct OutputPipes {
    pub(super) out: PipeWriter,
    pub(super) errors: PipeWriter,
}

/// The line to the guardian. When it is dropped, the guardian takes the lock for lost.
pub(super) struct Guardian {
    socket: UnixStream,
    pid: Option<Pid>,
}

impl Drop for Guardian {
    /// Waits for its end: the first process of a container may never reap it.
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
        let deadline = Instant::now() + SEND_TIMEOUT;
        // An error: it is gone, and our other thread has asked.
        while matches!(waitpid(self.pid, WaitOptions::NOHANG), Ok(None))
            && Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_micros(100));
        }
    }
}

impl Guardian {
    /// Starts it. The command waits for [`Request::Start`]. To be called before signals are caught:
    /// the command inherits from the guardian how signals are treated.
    pub(super) fn start(
        program: &Program,
        policy: LossPolicy,
        output: Option<OutputPipes>,
    ) -> Result<Self, Failure> {
        // Should the guardian be killed, the command becomes our child, and is found.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        let (ours, theirs) = UnixStream::pair().map_err(failed)?;
        let mut command = Command::new(ourselves()?);
        let on_lost = policy.on_lost.to_possible_value().map(|it| it.get_name().to_owned());
        command.arg0(PROCESS_NAME).arg(SUBCOMMAND).arg(on_lost.unwrap_or_default());
        command.arg(policy.kill_after.as_millis().to_string());
        command.stdin(Stdio::from(OwnedFd::from(theirs)));
        if let Some(OutputPipes { out, errors }) = output {
            command.stdout(out).stderr(errors);
        }
        command.env_remove(crate::env::HOLD_FOR);
        server::withhold_password(&mut command);
        let pid = command.spawn().map_err(failed)?.id();
        send_stdin(&ours).map_err(failed)?;
        // Not on its command line: `pkill -9 -f job.sh` would kill it, and nobody would end what
        // the job has started.
        let words = [program.file.as_os_str(), &program.name].into_iter();
        let words = words.chain(program.args.iter().map(|arg| arg.as_os_str()));
        let words: Vec<_> = words.map(|word| Request::Argument(word.to_owned())).collect();
        protocol::send(&ours, &words);
        ours.set_write_timeout(Some(SEND_TIMEOUT)).map_err(failed)?;
        Ok(Self { socket: ours, pid: Pid::from_raw(pid.cast_signed()) })
    }

    /// `false`: it is gone, or stopped.
    pub(super) fn send(&self, requests: &[Request]) -> bool {
        protocol::send(&self.socket, requests)
    }

    /// What it says.
    pub(super) fn notices(&self) -> Result<MessageReader, Failure> {
        self.socket.try_clone().map(MessageReader::new).map_err(failed)
    }

    /// What tells it of a loss, from any thread.
    pub(super) fn alarm(&self) -> Result<impl FnOnce() + Send + 'static, Failure> {
        let (socket, pid) = (self.socket.try_clone().map_err(failed)?, self.pid);
        Ok(move || {
            protocol::send(&socket, &[Request::Lost]);
            // Should somebody have stopped it.
            let _ = pid.map(|pid| kill_process(pid, Signal::CONT));
        })
    }
}

/// Our standard input is the command's. The guardian's own is the line to us: it is the one
/// descriptor that a program is given without being told a number.
fn send_stdin(socket: &UnixStream) -> io::Result<()> {
    let input = io::stdin();
    let input = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&input));
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Ends what a guardian that was killed has left: it is our own child by now.
pub(super) fn end_orphans(kill_after: Duration) {
    let us = nix::unistd::Pid::this();
    crate::process::ProcessSet::default().end(kill_after, |processes| processes.join(us), |_| {});
}

fn failed(error: impl Into<io::Error>) -> Failure {
    let error: io::Error = error.into();
    Failure::new(OTHER, format!("cannot start the process that watches the command: {error}"))
}
