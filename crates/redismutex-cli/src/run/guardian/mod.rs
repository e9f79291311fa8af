//! The guardian: a small process that runs the command and terminates it before the lease ends.
//!
//! The supervisor (the `redismutex` process that holds the lock) may be stopped, killed or stuck.
//! The guardian uses neither a server nor a terminal, so nothing can block it. It is the same
//! executable with a hidden subcommand: see `monitor`. This file is the supervisor's side.

mod job;
mod monitor;
mod protocol;
mod signal_log;

pub(crate) use monitor::run_if_invoked;
pub(super) use protocol::{BootInstant, Deadline, GuardianMessage, MessageReader, Request};

use super::program::Program;
use crate::args::OnLost;
use crate::exit::Failure;
use crate::identity::current_exe;
use crate::process::{Handle, Orphans, Process, ProcessTree, linux, own_id, ps, session_id};
use crate::{fd_passing, server};
use clap::ValueEnum as _;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::io::{self, PipeWriter};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const SUBCOMMAND: &str = "__guard";
/// The name in `ps`. It omits "redismutex", so that `pkill redismutex` hits only the supervisor.
const PROCESS_NAME: &str = "lock-guardian";
/// The timeout for a write to the guardian. It is short, because a running guardian reads at once.
const SEND_TIMEOUT: Duration = Duration::from_millis(200);

/// How the guardian stops the command, after a loss or a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StopPolicy {
    pub(super) on_lost: OnLost,
    pub(super) kill_after: Duration,
    /// Whether the command is started again after a loss, as by `lead` and `once --repeat`.
    pub(super) restarts: bool,
    /// Whether forwarded signals spare the descendants: `--signal-command-only`.
    pub(super) command_only: bool,
}

/// The pipes that the command writes to in place of standard output and error.
pub(super) struct OutputPipes {
    pub(super) out: PipeWriter,
    pub(super) errors: PipeWriter,
}

/// The command, as far as the guardian has reported it.
#[derive(Clone, Copy)]
pub(super) enum CommandState {
    /// The guardian was sent [`Request::Start`] at this time.
    Requested(Instant),
    Running(i32),
    /// The command has exited, or the guardian was gone before the request.
    Absent,
}

/// A handle to the guardian process. If the socket closes, the guardian treats the lock as lost.
pub(super) struct Guardian {
    socket: UnixStream,
    pid: Option<Pid>,
}

impl Drop for Guardian {
    /// Reaps the guardian, because PID 1 of a container may never do so.
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
        let deadline = Instant::now() + SEND_TIMEOUT;
        // An error means that the guardian has already been reaped.
        while matches!(waitpid(self.pid, WaitOptions::NOHANG), Ok(None))
            && Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_micros(100));
        }
    }
}

impl Guardian {
    /// Spawns the guardian, which waits for [`Request::Start`]. Call before catching signals,
    /// because the command inherits its signal dispositions through the guardian.
    pub(super) fn start(
        program: &Program,
        policy: StopPolicy,
        output: Option<OutputPipes>,
    ) -> Result<Self, Failure> {
        // If the guardian is killed, the command becomes a child of this process and can be found.
        linux::become_subreaper();
        let (ours, theirs) = UnixStream::pair().map_err(failed)?;
        let mut command = Command::new(current_exe()?);
        let on_lost = policy.on_lost.to_possible_value().map(|it| it.get_name().to_owned());
        command.arg0(PROCESS_NAME).arg(SUBCOMMAND).arg(on_lost.unwrap_or_default());
        command.arg(policy.kill_after.as_millis().to_string()).arg(policy.restarts.to_string());
        command.arg(policy.command_only.to_string());
        command.stdin(Stdio::from(OwnedFd::from(theirs)));
        if let Some(OutputPipes { out, errors }) = output {
            command.stdout(out).stderr(errors);
        }
        command.env_remove(crate::env::HOLD_FOR);
        server::withhold_password(&mut command);
        let pid = command.spawn().map_err(failed)?.id();
        // The guardian cannot inherit the command's input, because its descriptor 0 is the socket.
        fd_passing::send(&ours, io::stdin()).map_err(failed)?;
        // The command line is sent over the socket. If it were in the guardian's `argv`, `pkill -9
        // -f job.sh` would kill the guardian too, and leave the job's children running.
        let args = [program.file.as_os_str(), &program.name].into_iter();
        let args = args.chain(program.args.iter().map(|arg| arg.as_os_str()));
        let args: Vec<_> = args.map(|arg| Request::Argument(arg.to_owned())).collect();
        protocol::send(&ours, &args);
        ours.set_write_timeout(Some(SEND_TIMEOUT)).map_err(failed)?;
        Ok(Self { socket: ours, pid: Pid::from_raw(pid.cast_signed()) })
    }

    /// Returns `false` if the guardian has exited or is stopped.
    pub(super) fn send(&self, requests: &[Request]) -> bool {
        protocol::send(&self.socket, requests)
    }

    pub(super) fn notices(&self) -> Result<MessageReader, Failure> {
        self.socket.try_clone().map(MessageReader::new).map_err(failed)
    }

    /// The command and its descendants, after the guardian was killed.
    pub(super) fn orphans(&self, command: CommandState) -> ProcessTree {
        // The socket closes before the kernel has passed the children on.
        while matches!(waitpid(self.pid, WaitOptions::empty()), Err(Errno::INTR)) {}
        let roots = match command {
            CommandState::Running(pid) => vec![pid],
            // The guardian may have started the command, and had no time to say so. What the
            // calling script has started before the guardian has a lower PID.
            CommandState::Requested(time) if !linux::is_subreaper() => {
                let is_later = |pid: &i32| *pid > Pid::as_raw(self.pid);
                ps::orphans_since(time).into_iter().filter(is_later).collect()
            }
            CommandState::Requested(_) | CommandState::Absent => Vec::new(),
        };
        let open = |pid| match linux::is_subreaper() {
            true => Some(Handle::child(pid)),
            // Init reaps the command, so in another session its PID may be a stranger's.
            false => {
                let process = Process::of(pid)?;
                (session_id(pid) == session_id(0)).then(|| Handle::open(process))
            }
        };
        let mut tree = ProcessTree::new(roots.into_iter().filter_map(open), Orphans::Adopted);
        tree.add_children_of(own_id());
        tree
    }

    /// Returns a function that reports a loss to the guardian from any thread.
    pub(super) fn alarm(&self) -> Result<impl FnOnce() + Send + 'static, Failure> {
        let socket = self.socket.try_clone().map_err(failed)?;
        let pid = self.pid;
        Ok(move || {
            protocol::send(&socket, &[Request::Lost]);
            // If the guardian is stopped, it must be resumed to act on the message.
            let _ = pid.map(|pid| kill_process(pid, Signal::CONT));
        })
    }
}

fn failed(error: impl Into<io::Error>) -> Failure {
    Failure::cannot_start("the process that watches the command", &error.into())
}
