//! The guardian's event loop: one thread that waits for signals, requests and timers.

use super::job::{CommandSpec, RunningCommand};
use super::protocol::{self, BootInstant, Deadline, GuardianMessage, MessageReader, Request};
use super::signal_log::{Recipient, SAME_SIGNAL_WINDOW, SignalAction, SignalLog};
use super::{SUBCOMMAND, StopPolicy};
use crate::args::OnLost;
use crate::exit::{Failure, OTHER, print_error};
use crate::fd_passing;
use crate::process::{self, POLL_INTERVAL, Refusal, linux, ps};
use crate::report::refusal_sentence;
use crate::signals::{self, Signals, block_uncommon};
use clap::ValueEnum as _;
use nix::libc::{SIGCHLD, SIGINT, SIGKILL, SIGQUIT};
use nix::sys::signal::SigSet;
use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{ExitStatusExt as _, parent_id};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// Runs the guardian if this process was started as one, and returns `None` otherwise.
pub(crate) fn run_if_invoked() -> Option<u8> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != SUBCOMMAND {
        return None;
    }
    let on_lost = OnLost::from_str(args.next()?.to_str()?, false).ok()?;
    let kill_after = Duration::from_millis(args.next()?.to_str()?.parse().ok()?);
    let restarts = args.next()?.to_str()?.parse().ok()?;
    let command_only = args.next()?.to_str()?.parse().ok()?;
    // Errors are not printed, as standard error belongs to the command. The supervisor notices the
    // exit.
    Some(monitor(StopPolicy { on_lost, kill_after, restarts, command_only }).map_or(OTHER, |()| 0))
}

fn monitor(policy: StopPolicy) -> Result<(), Failure> {
    if policy.command_only {
        signals::survive_reloads()?;
    }
    linux::become_subreaper();
    linux::set_name(c"lock-guardian");
    // Saves the caller's signal mask for the command. The guardian itself unblocks all signals.
    let mask = SigSet::thread_get_mask().map_err(io::Error::from)?;
    let signals = Signals::catch_all()?;
    let supervisor = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut spec =
        CommandSpec { input: fd_passing::receive(&supervisor)?, ..CommandSpec::default() };
    let mut supervisor = MessageReader::new(supervisor);
    let Some(Start { lease_end, deadline, rest }) =
        until_start(&mut spec, &signals, &mut supervisor)
    else {
        return Ok(());
    };
    if lease_end.left().is_zero() {
        protocol::send(supervisor.socket(), &[GuardianMessage::LostBeforeStart]);
        return Ok(());
    }
    let before = Instant::now();
    signals.pending();
    mask.thread_set_mask().map_err(io::Error::from)?;
    let job = RunningCommand::start(&mut spec);
    SigSet::all().thread_unblock().map_err(io::Error::from)?;
    block_uncommon();
    match job {
        Ok(job) => {
            protocol::send(supervisor.socket(), &[GuardianMessage::Started(job.pid)]);
            let mut monitor = GuardianLoop {
                job,
                began: Instant::now(),
                policy,
                supervisor,
                signals,
                is_supervisor_alive: true,
                lease_end,
                deadline,
                needs_listing: !process::has_procfs(),
                lost: false,
                is_terminating: false,
                is_command_stopping: false,
                is_killed: false,
                is_asked_to_end: false,
                terminate_rest_at: None,
                kill_at: None,
                deadline_at: None,
                signal_log: SignalLog::default(),
            };
            // A pending signal may be older than the command, so it is dated before the start.
            monitor.record_signals(before);
            monitor.run(rest);
        }
        Err(error) => {
            let error = error.raw_os_error().unwrap_or_default();
            protocol::send(supervisor.socket(), &[GuardianMessage::NotStarted(error)]);
        }
    }
    Ok(())
}

/// The supervisor's order to start the command.
struct Start {
    lease_end: BootInstant,
    deadline: Option<Deadline>,
    /// The requests that followed.
    rest: Vec<Request>,
}

/// Waits for [`Request::Start`], or returns `None` if the supervisor exits first. Signals are left
/// to the supervisor until then.
fn until_start(
    spec: &mut CommandSpec,
    signals: &Signals,
    supervisor: &mut MessageReader,
) -> Option<Start> {
    let mut deadline = None;
    loop {
        signals.wait(Some(supervisor.socket().as_fd()), None);
        signals.pending();
        let mut requests = supervisor.read::<Request>()?.into_iter();
        while let Some(request) = requests.next() {
            match request {
                Request::Argument(arg) => spec.args.push(arg),
                Request::Environment(pair) => spec.environment.push(variable(&pair)),
                Request::Deadline(given) => deadline = Some(given),
                Request::Start(lease_end) => {
                    let args = spec.args.split_off(spec.args.len().min(2));
                    [spec.file, spec.name] =
                        std::mem::replace(&mut spec.args, args).try_into().ok()?;
                    return Some(Start { lease_end, deadline, rest: requests.collect() });
                }
                _ => {}
            }
        }
    }
}

fn variable(pair: &OsString) -> (OsString, Option<OsString>) {
    let pair = pair.as_bytes();
    let at = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
    let arg = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
    (arg(&pair[..at]), pair.get(at + 1..).map(arg))
}

#[derive(Clone, Copy)]
enum LossCause {
    /// `lease_end` has come.
    NotRenewed,
    /// The lease still runs, but the supervisor that renewed the lock has died.
    SupervisorDied,
    /// Another client may hold the lock already, so no deadline can prevent an overlap.
    TakenAway,
}

/// The guardian's state while the command runs: it forwards signals, and applies `policy` if the
/// lease ends or the supervisor dies.
struct GuardianLoop {
    job: RunningCommand,
    began: Instant,
    policy: StopPolicy,
    supervisor: MessageReader,
    signals: Signals,
    is_supervisor_alive: bool,
    lease_end: BootInstant,
    deadline: Option<Deadline>,
    /// Whether `ps` has yet to list the command's descendants ahead of `lease_end`.
    needs_listing: bool,
    lost: bool,
    /// Whether the command and its descendants have been sent a termination signal.
    is_terminating: bool,
    /// Whether the command alone has been sent one. The descendants that outlive it get SIGTERM.
    is_command_stopping: bool,
    /// Whether SIGKILL has been sent, so that only processes which we cannot stop are left.
    is_killed: bool,
    /// Whether a signal has ended `lead` or `once --repeat`, so that no other copy will start.
    is_asked_to_end: bool,
    /// When to terminate the descendants of a command that died of a signal.
    terminate_rest_at: Option<Instant>,
    kill_at: Option<Instant>,
    /// When to send the signal of `deadline`, after a loss.
    deadline_at: Option<Instant>,
    signal_log: SignalLog,
}

impl GuardianLoop {
    fn run(mut self, rest: Vec<Request>) {
        rest.into_iter().for_each(|request| self.handle(request));
        self.reap();
        loop {
            let is_done = self.is_done();
            self.report_refusals();
            if is_done {
                break;
            }
            // A closed socket always polls as readable, so it is skipped if the supervisor is gone.
            let socket = self.is_supervisor_alive.then(|| self.supervisor.socket().as_fd());
            self.signals.wait(socket, self.next_timeout());
            // Signals are read first, because one sent to the group may have ended the command.
            self.record_signals(Instant::now());
            self.read_requests();
            self.run_timers();
        }
        if !self.is_asked_to_end && !self.lost && self.job.has_left_orphans() {
            self.emit(GuardianMessage::LeftOrphans);
        }
        self.emit(GuardianMessage::Done);
    }

    fn record_signals(&mut self, when: Instant) {
        let mut has_ended = false;
        for number in self.signals.pending() {
            if number == SIGCHLD {
                has_ended = true;
            } else {
                self.signal_log.record(number, Recipient::Guardian, when);
            }
        }
        if has_ended {
            self.reap();
        }
    }

    fn read_requests(&mut self) {
        if !self.is_supervisor_alive {
            return;
        }
        match self.supervisor.read() {
            Some(requests) => requests.into_iter().for_each(|request| self.handle(request)),
            None => {
                self.is_supervisor_alive = false;
                self.handle_loss(LossCause::SupervisorDied);
            }
        }
    }

    fn is_done(&mut self) -> bool {
        // Without a supervisor, the guardian stays only to finish terminating the command.
        let is_stopping = self.is_terminating || self.is_command_stopping;
        let is_left_alone =
            !self.is_supervisor_alive && self.lost && (!is_stopping || self.is_killed);
        // Wait for a decision on each recent signal: the one that ended the command may have to be
        // forwarded to its descendants.
        let is_judged = self.signal_log.due().is_none() && self.terminate_rest_at.is_none();
        let is_over = self.job.has_ended() && is_judged;
        // Orphans are pursued while the command still runs too, since it may be slow to exit.
        let is_pursuing = self.is_terminating && (is_over || self.has_kill_begun());
        let has_survivors = is_pursuing && self.job.tree.pursue();
        // A process that we cannot stop is awaited while that keeps the lock for it, or keeps a
        // second copy from starting.
        let would_restart = self.policy.restarts && !self.is_asked_to_end;
        let gives_up = self.is_killed && self.lost && !would_restart;
        is_left_alone || is_over && (!has_survivors || gives_up)
    }

    fn has_kill_begun(&self) -> bool {
        self.kill_at.is_some() || self.deadline_at.is_some() || self.is_killed
    }

    fn report_refusals(&mut self) {
        self.job.tree.take_refusals().into_iter().for_each(|refusal| self.report(refusal));
    }

    fn report(&self, refusal: Refusal) {
        if self.is_supervisor_alive {
            self.emit(GuardianMessage::Refused(refusal));
        } else if self.is_killed {
            // Only now, because standard error may block, and no signal is left to send.
            print_error(&refusal_sentence(&refusal));
        }
    }

    fn next_timeout(&self) -> Option<Duration> {
        let until = |when: Instant| when.saturating_duration_since(Instant::now());
        let head_start = if self.needs_listing { ps::HEAD_START } else { Duration::ZERO };
        let lease = (!self.lost).then(|| self.lease_end.left().saturating_sub(head_start));
        let look = (self.job.has_ended() || self.has_kill_begun()).then_some(POLL_INTERVAL);
        let others = [self.kill_at, self.deadline_at, self.signal_log.due()];
        others.into_iter().flatten().map(until).chain(lease).chain(look).min()
    }

    fn handle(&mut self, request: Request) {
        match request {
            Request::Signal(number) => {
                self.signal_log.record(number, Recipient::Supervisor, Instant::now());
            }
            Request::SignalChecked(number) => self.signal_log.answer(number),
            Request::Lease(end) => {
                self.lease_end = end;
                self.needs_listing = !process::has_procfs();
            }
            // The supervisor reports the end of the lease too, in case this process was stopped.
            Request::Lost if self.lease_end.left().is_zero() => {
                self.handle_loss(LossCause::NotRenewed);
            }
            Request::Lost => self.handle_loss(LossCause::TakenAway),
            Request::Argument(_)
            | Request::Environment(_)
            | Request::Deadline(_)
            | Request::Start(_) => {}
        }
    }

    fn run_timers(&mut self) {
        let lives = self.is_supervisor_alive;
        let can_answer = || lives && !process::is_stopped(parent_id().cast_signed());
        while let Some(verdict) = self.signal_log.judge(Instant::now(), self.began, can_answer) {
            self.apply(verdict);
        }
        let is_due = |when: &mut Instant| *when <= Instant::now();
        let has_stopped = self.is_command_stopping && self.job.has_ended();
        if self.signal_log.due().is_none()
            && (self.terminate_rest_at.take_if(is_due).is_some() || has_stopped)
            && !self.is_terminating
        {
            self.is_terminating = true;
            self.job.tree.terminate();
        }
        let left = self.lease_end.left();
        if left.is_zero() {
            self.handle_loss(LossCause::NotRenewed);
        } else if left <= ps::HEAD_START && !self.lost && std::mem::take(&mut self.needs_listing) {
            ps::refresh_within(left);
        }
        if self.is_terminating && self.job.has_ended() && !self.has_kill_begun() {
            // Descendants that outlive the command get `kill_after` to exit.
            self.kill_at = Some(Instant::now() + self.policy.kill_after);
        }
        if self.deadline_at.take_if(is_due).is_some() {
            self.signal_deadline();
        }
        if self.kill_at.is_some_and(|when| when <= Instant::now()) {
            self.kill();
        }
    }

    fn reap(&mut self) {
        let Some(status) = self.job.reap() else { return };
        self.emit(GuardianMessage::Ended(status));
        let signal = ExitStatus::from_raw(status).signal();
        // After a normal exit, Ctrl-C or Ctrl-\, background processes are allowed to keep running.
        let may_stay = signal.is_none_or(|number| matches!(number, SIGINT | SIGQUIT));
        if self.lost || self.is_terminating || may_stay {
            return;
        }
        // A signal killed the command, so terminate its children too. Wait briefly first, because
        // they already have the signal if it was sent to the whole process group.
        self.job.tree.signal(&[]);
        if self.job.tree.pursue() {
            self.terminate_rest_at = Some(Instant::now() + SAME_SIGNAL_WINDOW);
        }
    }

    fn apply(&mut self, verdict: SignalAction) {
        let (number, times) = match verdict {
            SignalAction::Ask(number) if self.is_supervisor_alive => {
                return self.emit(GuardianMessage::CheckSignal(number));
            }
            SignalAction::Ask(number) => return self.signal_log.answer(number),
            // The command lives although it has no handler, so the signal did not reach it.
            SignalAction::MaybeDelivered(number) if !self.job.catches(number) => (number, 1),
            SignalAction::Delivered(number) | SignalAction::MaybeDelivered(number)
                if !self.job.leads_group =>
            {
                (number, 0)
            }
            SignalAction::Delivered(number) | SignalAction::MaybeDelivered(number) => (number, 1),
            SignalAction::Forward(number, times) => (number, times),
        };
        let is_ending = signals::is_termination(number);
        self.is_asked_to_end |= signals::is_deliberate_stop(number);
        if self.is_killed {
            return;
        }
        // After a termination signal, the lock is kept until all descendants have exited. Ctrl-C
        // and Ctrl-\ are exceptions, because background processes may ignore them and keep running.
        if is_ending && !(times == 0 && matches!(number, SIGINT | SIGQUIT)) {
            let spares_descendants = self.policy.command_only && times > 0;
            if (times == 0 || spares_descendants) && !self.is_terminating {
                // Records the descendants, so that they are awaited.
                self.job.tree.signal(&[]);
            }
            self.is_command_stopping |= spares_descendants;
            self.is_terminating |= !spares_descendants;
        }
        for _ in 0..times {
            if is_ending && !self.policy.command_only {
                self.job.tree.signal(&[number]);
            } else if let Err(refusal) = self.job.signal(number) {
                self.report(refusal);
            }
        }
    }

    fn handle_loss(&mut self, cause: LossCause) {
        if std::mem::replace(&mut self.lost, true) {
            return;
        }
        // Signals the command before notifying the supervisor, because the lease is ending.
        match self.policy.on_lost {
            OnLost::Term if !self.is_killed => {
                self.is_terminating = true;
                self.schedule_kill(cause);
                self.job.tree.terminate();
            }
            OnLost::Term | OnLost::Kill => self.kill(),
            OnLost::Warn => {}
        }
        let refusals = self.job.tree.take_refusals();
        self.emit(GuardianMessage::Lost(refusals.is_empty()));
        refusals.into_iter().for_each(|refusal| self.report(refusal));
    }

    /// Sets the timers for a command that outlives the SIGTERM after a loss.
    fn schedule_kill(&mut self, cause: LossCause) {
        let now = Instant::now();
        let deadline = match cause {
            LossCause::NotRenewed | LossCause::SupervisorDied => self.deadline,
            LossCause::TakenAway => None,
        };
        self.deadline_at = deadline.map(|it| now + self.lease_end.after(it.grace).left());
        self.kill_at = match (cause, deadline) {
            // The command has its whole grace, even if that is longer than `kill_after`.
            (LossCause::NotRenewed, Some(Deadline { signal: SIGKILL, .. })) => None,
            _ => Some(now + self.policy.kill_after),
        };
    }

    fn signal_deadline(&mut self) {
        match self.deadline.map(|it| it.signal) {
            Some(SIGKILL) => self.kill(),
            Some(number) => self.job.tree.signal(&[number]),
            None => {}
        }
    }

    fn kill(&mut self) {
        self.kill_at = None;
        self.deadline_at = None;
        self.is_terminating = true;
        self.is_killed = true;
        self.job.tree.kill();
    }

    fn emit(&self, notice: GuardianMessage) {
        protocol::send(self.supervisor.socket(), &[notice]);
    }
}
