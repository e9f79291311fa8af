//! The supervisor's event loop: sends renewals, signals and a loss to the guardian until the
//! command exits.

use super::guardian::{
    BootInstant, Guardian, GuardianMessage, MessageReader, Request, end_orphans,
};
use super::held::HeldLock;
use super::hooks::Hooks;
use super::interrupt::reap;
use super::loss::LossContext;
use super::program::{Program, environment, not_started};
use crate::exit::{Failure, OTHER};
use crate::report::{Event, LossReason, Reporter};
use crate::signals::{self, DefaultAction, Signals, default_action};
use nix::libc::SIGCHLD;
use redismutex::Lease;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::thread;
use std::time::Duration;

pub(super) struct CommandExit {
    /// `None` if the lock was lost before the command could start.
    pub(super) status: Option<ExitStatus>,
    /// Whether the lock was lost before the command exited.
    pub(super) lost: bool,
}

/// The next check for a renewal comes after the remaining lease divided by this number, so the
/// guardian learns of even a late renewal in time.
const LEASE_CHECK_DIVISOR: u32 = 8;
const SHORTEST_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// How often the thread that waits for a loss checks whether the lock was released, so it can exit.
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the command and supervises it until it exits.
pub(super) fn run(
    program: &Program,
    guardian: &Guardian,
    lock: &HeldLock,
    signals: &Signals,
    loss: &LossContext<'_>,
    hooks: &Hooks<'_>,
    report: &Reporter,
) -> Result<CommandExit, Failure> {
    let notices = guardian.notices()?;
    let lease = lock.lease();
    let mut requests: Vec<Request> =
        environment(loss.args, lock).into_iter().map(variable).collect();
    let lease_end = end_of(&lease, loss.margin());
    requests.push(Request::Start(lease_end));
    guardian.send(&requests);
    let watch = Supervisor {
        program,
        guardian,
        lease,
        signals,
        loss,
        hooks,
        report,
        notices,
        lease_end,
        status: None,
        lost: false,
        stopped: false,
        is_watching_lease: false,
    };
    watch.until_end()
}

/// This process's state while the command runs. It reports signals and lease renewals to the
/// guardian, the child process that starts the command and terminates it if the lock is lost.
struct Supervisor<'a> {
    program: &'a Program,
    guardian: &'a Guardian,
    lease: Lease,
    signals: &'a Signals,
    loss: &'a LossContext<'a>,
    hooks: &'a Hooks<'a>,
    report: &'a Reporter,
    notices: MessageReader,
    /// The deadline that was last sent to the guardian.
    lease_end: BootInstant,
    status: Option<ExitStatus>,
    lost: bool,
    /// Whether this process was stopped for a large part of the lease.
    stopped: bool,
    /// Whether the thread of [`Self::watch_lease`] has been started.
    is_watching_lease: bool,
}

impl Supervisor<'_> {
    fn until_end(mut self) -> Result<CommandExit, Failure> {
        loop {
            self.wait();
            self.pass_signals();
            let Some(notices) = self.notices.read() else {
                end_orphans(self.loss.args.kill_after);
                let message = "the process that watches the command was killed, so the command was terminated";
                return Err(Failure::new(OTHER, message));
            };
            for notice in notices {
                if self.handle(notice)? {
                    return Ok(CommandExit { status: self.status, lost: self.lost });
                }
            }
        }
    }

    /// Waits for a signal, a notice or the next lease check. Sends a renewed lease to the guardian.
    fn wait(&mut self) {
        if self.lost {
            return self.signals.wait(Some(self.notices.socket()), None);
        }
        let timeout = (self.lease_end.left() / LEASE_CHECK_DIVISOR).max(SHORTEST_CHECK_INTERVAL);
        let check_at = BootInstant::now().after(timeout);
        self.signals.wait(Some(self.notices.socket()), Some(timeout));
        // If this check is late by half a lease, this process must have been stopped.
        self.stopped |= check_at.after(self.loss.renewal_validity() / 2).left().is_zero();
        if check_at.left().is_zero() {
            self.watch_lease();
            if self.lease.is_valid() {
                self.lease_end = end_of(&self.lease, self.loss.margin());
                self.guardian.send(&[Request::Lease(self.lease_end)]);
            }
        }
    }

    /// Starts a thread that tells the guardian at once if a renewal finds the lock lost. It is
    /// started only at the first lease check, because most commands exit before that.
    fn watch_lease(&mut self) {
        if std::mem::replace(&mut self.is_watching_lease, true) {
            return;
        }
        let (lease, alarm) = (self.lease.clone(), self.guardian.alarm());
        let watch = move || {
            while !lease.lost_within(RELEASE_CHECK_INTERVAL) {
                if !lease.is_valid() && lease.loss().is_none() {
                    return;
                }
            }
            // If the alarm could not be set up, the guardian still acts when the lease ends.
            let _ = alarm.map(|alarm| alarm());
        };
        let _ = thread::Builder::new().name("lease".into()).spawn(watch);
    }

    fn pass_signals(&self) {
        for number in self.signals.pending() {
            if number == SIGCHLD {
                reap();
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
            GuardianMessage::Started => self.hooks.at_start(),
            GuardianMessage::Lost(was_signalled) => {
                self.lost = true;
                let (on_lost, reason) = (self.loss.args.on_lost, self.reason());
                self.report.emit(&Event::Lost { on_lost, was_signalled, reason });
            }
            GuardianMessage::CheckSignal(number) => {
                self.pass_signals();
                self.guardian.send(&[Request::SignalChecked(number)]);
            }
            GuardianMessage::Refused(number) => self.report.emit(&Event::Refused { number }),
            GuardianMessage::LostBeforeStart => {
                self.lost = true;
                self.report.emit(&Event::LostBeforeStart { reason: self.reason() });
                return Ok(true);
            }
            GuardianMessage::Ended(raw) => self.status = Some(ExitStatus::from_raw(raw)),
            GuardianMessage::NotStarted(error) => {
                return Err(not_started(&self.program.name, &io::Error::from_raw_os_error(error)));
            }
            GuardianMessage::Done => return Ok(true),
        }
        Ok(false)
    }

    fn reason(&self) -> LossReason {
        let fault = self.lease.renewal_fault().map(|fault| fault.to_string());
        self.loss.reason(self.lease.lost_key(), self.lease_end, self.stopped, fault)
    }
}

fn variable((name, value): (&str, OsString)) -> Request {
    let mut pair = OsString::from(name);
    pair.push("=");
    pair.push(value);
    Request::Environment(pair)
}

/// The guardian's deadline: `margin` before the end of the lease, to allow for a busy machine. The
/// clock is read first, so a pause between the two reads makes the deadline early, never late.
fn end_of(lease: &Lease, margin: Duration) -> BootInstant {
    let now = BootInstant::now();
    now.after(lease.valid_for().saturating_sub(margin))
}
