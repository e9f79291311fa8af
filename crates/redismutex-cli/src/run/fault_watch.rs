//! Decides which faults of the server a wait for the lock reports, and which end it.

use super::periods::OnceSchedule;
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::report::{Event, Reporter, note_logged_outage, trouble};
use crate::server::lasting_refusal::LastingRefusal;
use crate::server::refused_login::RefusedLogin;
use crate::text;
use std::os::unix::ffi::OsStrExt as _;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

pub(super) struct FaultWatch {
    key: String,
    is_quiet: bool,
    began: Instant,
    /// Whether `--wait` ends the wait.
    has_time_limit: bool,
    wait_for_server: Duration,
    /// When cron starts the next `once`, by this host's clock. `None` for other commands, and for a
    /// `once` that was told how long to wait.
    period_end: Option<SystemTime>,
    pub(super) login: Rc<RefusedLogin>,
    refusal: LastingRefusal,
    /// Whether a refusal was logged whose end was not.
    has_warned: bool,
}

impl FaultWatch {
    /// `began` is when the wait began, before connecting.
    pub(super) fn new(args: &RunArgs, periods: Option<&OnceSchedule<'_>>, began: Instant) -> Self {
        trouble::listen();
        let period_end = match periods {
            Some(periods) if !periods.args.repeat && args.busy.wait.is_none() => {
                periods.period_end(SystemTime::now() - began.elapsed())
            }
            _ => None,
        };
        Self {
            key: text::quoted(args.key.as_bytes()),
            is_quiet: args.quiet,
            began,
            has_time_limit: args.busy.wait.is_some(),
            wait_for_server: args.wait_for_server.unwrap_or_default(),
            period_end,
            login: Rc::new(RefusedLogin::new(&args.server)),
            refusal: LastingRefusal::default(),
            has_warned: false,
        }
    }

    /// Looks at the present fault of the wait, and returns the failure that ends it.
    pub(super) fn check(&mut self, report: &Reporter) -> Option<Failure> {
        let fault = trouble::current();
        let waits_for_server = self.began.elapsed() < self.wait_for_server;
        if let Some(message) = self.login.ends_wait(fault.as_ref())
            && !self.has_time_limit
            && !waits_for_server
        {
            return Some(Failure::new(exit::OTHER, message));
        }
        let refusal = self.refusal.update(fault.as_ref());
        if self.has_warned && fault.is_none() && self.refusal.is_over() {
            self.has_warned = false;
            report.end_outage();
        }
        let refusal = refusal?;
        if waits_for_server {
            return None;
        }
        if self.period_end.is_some_and(|end| end <= SystemTime::now()) {
            let message = format!("the period has ended, and {refusal}");
            return Some(Failure::new(exit::UNAVAILABLE, message));
        }
        // Without `--quiet`, the status line has shown the fault.
        if self.is_quiet
            && let Some(message) = &self.refusal.take_warning(&self.key, &refusal)
        {
            report.emit(&Event::Warning { message });
            note_logged_outage();
            self.has_warned = true;
        }
        None
    }
}
