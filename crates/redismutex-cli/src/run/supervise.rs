//! The supervisor's event loop: sends renewals, signals and a loss to the guardian until the
//! command exits.

use super::guardian::{
    BootInstant, CommandState, Guardian, GuardianMessage, MessageReader, Request,
};
use super::held::HeldLock;
use super::hooks::Hooks;
use super::interrupt::reap;
use super::loss::LossContext;
use super::program::{Program, environment, not_started};
use crate::args::RunArgs;
use crate::env;
use crate::exit::{Failure, OTHER};
use crate::process::{POLL_INTERVAL, Refusal, linux};
use crate::report::{Event, LossReason, Reporter};
use crate::signals::{self, DefaultAction, Signals, default_action};
use nix::libc::{SIGCHLD, SIGTERM};
use redismutex::Lease;
use redismutex_core::LONGEST;
use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::thread;
use std::time::{Duration, Instant};

pub(super) struct CommandExit {
    /// `None` if the lock was lost before the command could start.
    pub(super) status: Option<ExitStatus>,
    /// Whether the lock was lost before the command exited.
    pub(super) lost: bool,
    /// Whether descendants of the command run on, as those of a daemon do.
    pub(super) left_orphans: bool,
}

/// The next check for a renewal comes after the remaining lease divided by this number, so the
/// guardian learns of even a late renewal in time.
const LEASE_CHECK_DIVISOR: u32 = 8;
const SHORTEST_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// How often the thread that waits for a loss checks whether the lock was released, so it can exit.
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the command and supervises it until it exits. Without `held`, it runs without a lock.
pub(super) fn run(
    args: &RunArgs,
    program: &Program,
    guardian: &Guardian,
    held: Option<(&HeldLock, &LossContext<'_>)>,
    signals: &Signals,
    hooks: &Hooks<'_>,
    report: &Reporter,
) -> Result<CommandExit, Failure> {
    let notices = guardian.notices()?;
    let loss = held.map(|(_, loss)| loss);
    let mut requests: Vec<Request> = match held {
        Some((lock, _)) => environment(args, lock).into_iter().map(variable).collect(),
        None => without_lock(args),
    };
    let began = BootInstant::now();
    let lease_end = loss.map_or(began.after(LONGEST), end_of);
    requests.extend(loss.and_then(LossContext::deadline).map(Request::Deadline));
    requests.push(Request::Start(lease_end));
    let requested = CommandState::Requested(Instant::now());
    let command = if guardian.send(&requests) { requested } else { CommandState::Absent };
    let watch = Supervisor {
        args,
        program,
        guardian,
        signals,
        loss,
        hooks,
        report,
        notices,
        lease_end,
        command,
        status: None,
        check_at: began.after(check_interval(lease_end)),
        lost: false,
        left_orphans: false,
        stopped: false,
        has_lease_thread: None,
    };
    watch.until_end()
}

/// This process's state while the command runs. It reports signals and lease renewals to the
/// guardian, the child process that starts the command and terminates it if the lock is lost.
struct Supervisor<'a> {
    args: &'a RunArgs,
    program: &'a Program,
    guardian: &'a Guardian,
    signals: &'a Signals,
    /// `None` if the command runs without a lock.
    loss: Option<&'a LossContext<'a>>,
    hooks: &'a Hooks<'a>,
    report: &'a Reporter,
    notices: MessageReader,
    /// The time for `--on-lost` that was last sent to the guardian.
    lease_end: BootInstant,
    command: CommandState,
    status: Option<ExitStatus>,
    /// When the lease is to be checked next.
    check_at: BootInstant,
    lost: bool,
    left_orphans: bool,
    /// Whether an earlier check was [overdue](is_overdue).
    stopped: bool,
    /// Whether the thread of [`Self::watch_lease`] runs; `None` before the attempt to start it.
    has_lease_thread: Option<bool>,
}

impl Supervisor<'_> {
    fn until_end(mut self) -> Result<CommandExit, Failure> {
        loop {
            self.wait();
            self.pass_signals();
            let Some(notices) = self.notices.read() else {
                return Err(self.end_orphans());
            };
            for notice in notices {
                if self.handle(notice)? {
                    let Self { status, lost, left_orphans, .. } = self;
                    return Ok(CommandExit { status, lost, left_orphans });
                }
            }
        }
    }

    /// Waits for a signal, a notice or the next lease check, and makes that check if it is due.
    fn wait(&mut self) {
        let watched = if self.lost { None } else { self.loss };
        let Some(loss) = watched else {
            self.signals.wait(Some(self.notices.socket().as_fd()), None);
            return;
        };
        // Only a check sets the time of the next one, or steady signals would put it off for ever.
        self.signals.wait(Some(self.notices.socket().as_fd()), Some(self.check_at.left()));
        if self.check_at.left().is_zero() {
            self.check_lease(loss);
        }
    }

    /// Sends a renewed lease to the guardian, and schedules the next check.
    fn check_lease(&mut self, loss: &LossContext<'_>) {
        self.watch_lease(&loss.lease);
        let polls = self.has_lease_thread == Some(false);
        if loss.lease.is_valid() {
            self.lease_end = end_of(loss);
            self.guardian.send(&[Request::Lease(self.lease_end)]);
        } else if polls {
            let _ = self.guardian.alarm().map(|alarm| alarm());
        }
        let interval = check_interval(self.lease_end);
        let interval = if polls { interval.min(POLL_INTERVAL) } else { interval };
        // The old check is judged after the new one is set, so that no stop falls between them.
        let previous = std::mem::replace(&mut self.check_at, BootInstant::now().after(interval));
        self.stopped |= is_overdue(previous, loss);
    }

    /// Terminates the command in place of the killed guardian. The lock is kept while a process
    /// runs on that refuses the signals.
    fn end_orphans(&self) -> Failure {
        let mut tree = self.guardian.orphans(self.command);
        let kill_at = Instant::now() + self.args.kill_after();
        tree.terminate();
        let mut was_refused = false;
        let runs_on = loop {
            let is_killed = Instant::now() >= kill_at;
            let runs_on = tree.pursue_or_kill(kill_at);
            for refusal in tree.take_refusals() {
                self.report_refusal(&refusal);
                was_refused = true;
            }
            if !runs_on || is_killed && !self.loss.is_some_and(|it| it.lease.is_valid()) {
                break runs_on;
            }
            thread::sleep(POLL_INTERVAL);
            reap();
        };
        // Only a subreaper knows that no orphan is left.
        let outcome = match runs_on || !linux::is_subreaper() {
            true => "and the command might keep running",
            false if was_refused => "and the command has ended",
            false => "so the command was terminated",
        };
        let keys = self.report.locks().keys();
        let message =
            format!("the process that watches the command of {keys} was killed, {outcome}");
        Failure::new(OTHER, message)
    }

    fn report_refusal(&self, refusal: &Refusal) {
        self.report.emit(&Event::Refused { refusal });
    }

    /// Starts a thread that tells the guardian at once if a renewal finds the lock lost. It is
    /// started only at the first lease check, because most commands exit before that.
    fn watch_lease(&mut self, lease: &Lease) {
        if self.has_lease_thread.is_some() {
            return;
        }
        let lease = lease.clone();
        let alarm = self.guardian.alarm();
        let watch = move || {
            while !lease.lost_within(RELEASE_CHECK_INTERVAL) {
                if !lease.is_valid() && lease.loss().is_none() {
                    return;
                }
            }
            // If the alarm could not be set up, the guardian still acts when the lease ends.
            let _ = alarm.map(|alarm| alarm());
        };
        let thread = thread::Builder::new().name("lease".into()).spawn(watch);
        self.has_lease_thread = Some(thread.is_ok());
    }

    fn pass_signals(&self) {
        for number in self.signals.pending() {
            if number == SIGCHLD {
                reap();
                continue;
            }
            if number == SIGTERM && self.signals.withholds_term.take() {
                let message = "exiting when this run has finished; a second signal stops it";
                self.report.emit(&Event::Warning { message });
                continue;
            }
            self.guardian.send(&[Request::Signal(number)]);
            if default_action(number) == DefaultAction::Stops {
                signals::suspend();
            }
        }
    }

    /// Returns whether `notice` was the guardian's last.
    fn handle(&mut self, notice: GuardianMessage) -> Result<bool, Failure> {
        match notice {
            GuardianMessage::Started(pid) => {
                self.command = CommandState::Running(pid);
                self.hooks.at_start();
            }
            GuardianMessage::Lost(was_signalled) => {
                self.lost = true;
                let on_lost = self.args.on_lost();
                let reason = self.reason();
                self.report.emit(&Event::Lost { on_lost, was_signalled, reason });
            }
            GuardianMessage::CheckSignal(number) => {
                self.pass_signals();
                self.guardian.send(&[Request::SignalChecked(number)]);
            }
            GuardianMessage::Refused(refusal) => self.report_refusal(&refusal),
            GuardianMessage::LostBeforeStart => {
                self.lost = true;
                self.report.emit(&Event::LostBeforeStart { reason: self.reason() });
                return Ok(true);
            }
            GuardianMessage::Ended(raw) => {
                self.command = CommandState::Absent;
                self.status = Some(ExitStatus::from_raw(raw));
            }
            GuardianMessage::NotStarted(error) => {
                return Err(not_started(&self.program.name, &io::Error::from_raw_os_error(error)));
            }
            GuardianMessage::LeftOrphans => self.left_orphans = true,
            GuardianMessage::Done => return Ok(true),
        }
        Ok(false)
    }

    fn reason(&self) -> LossReason {
        let Some(loss) = self.loss else {
            return LossReason::Stopped;
        };
        let fault = loss.lease.renewal_fault().map(|fault| fault.to_string());
        let stopped = self.stopped || is_overdue(self.check_at, loss);
        loss.reason(loss.lease.lost_key(), self.lease_end, stopped, fault)
    }
}

/// The time until the next check of a lease that ends at `lease_end`.
fn check_interval(lease_end: BootInstant) -> Duration {
    (lease_end.left() / LEASE_CHECK_DIVISOR).max(SHORTEST_CHECK_INTERVAL)
}

/// Whether the lease check for `check_at` is late by half a lease. This process was then stopped,
/// as by Ctrl-Z.
fn is_overdue(check_at: BootInstant, loss: &LossContext<'_>) -> bool {
    check_at.after(loss.renewal_validity() / 2).left().is_zero()
}

/// Hides the fence and the token of an outer lock, which would pass for those of this one.
fn without_lock(args: &RunArgs) -> Vec<Request> {
    let unset = env::OF_A_HELD_LOCK.into_iter().map(|name| Request::Environment(name.into()));
    unset.chain([variable((env::KEY, args.key.clone()))]).collect()
}

fn variable((name, value): (&str, OsString)) -> Request {
    let mut pair = OsString::from(name);
    pair.push("=");
    pair.push(value);
    Request::Environment(pair)
}

/// The end of the lease for the guardian, which applies `--on-lost` then. The clock is read first,
/// so a stall between the two reads makes that time early, never late.
fn end_of(loss: &LossContext<'_>) -> BootInstant {
    let now = BootInstant::now();
    now.after(loss.lease.valid_for().saturating_sub(loss.lead_time()))
}
