//! Decides how long an attempt waits for a server that cannot answer.

use super::periods::OnceSchedule;
use crate::args::RunArgs;
use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant, SystemTime};

pub(super) const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
const LONGEST_WAIT_IN_PERIOD: Duration = Duration::from_secs(600);

/// How long to wait until the key's server can answer, and why.
#[derive(Clone, Copy)]
pub(super) enum ServerWait {
    /// `--nonblock`.
    None,
    /// The default, which outlasts a restart.
    Restart,
    /// The default of a `once` that nobody watches: giving up would skip the run of a whole period.
    InPeriod(Duration),
    /// `--wait-for-server`, or else `--wait`.
    Explicit(Duration),
}

impl ServerWait {
    /// The wait of an attempt that begins now. `periods` is set for `once`.
    pub(super) fn of(args: &RunArgs, periods: Option<&OnceSchedule<'_>>) -> Self {
        if let Some(limit) = args.wait_for_server.or(args.busy.wait) {
            return Self::Explicit(limit);
        }
        if args.busy.nonblock {
            return Self::None;
        }
        match periods {
            Some(periods) if !periods.args.repeat && !io::stderr().is_terminal() => {
                let now = SystemTime::now();
                let rest = periods.period_end(now).and_then(|end| end.duration_since(now).ok());
                let rest = rest.unwrap_or(Duration::MAX);
                Self::InPeriod(rest.clamp(RESTART_TIMEOUT, LONGEST_WAIT_IN_PERIOD))
            }
            _ => Self::Restart,
        }
    }

    pub(super) fn limit(self) -> Duration {
        match self {
            Self::None => Duration::ZERO,
            Self::Restart => RESTART_TIMEOUT,
            Self::InPeriod(limit) | Self::Explicit(limit) => limit,
        }
    }

    /// Whether the wait, which `began` then, has time for another try.
    pub(super) fn may_retry(self, began: Instant) -> bool {
        began.elapsed() + RECONNECT_BACKOFF < self.limit()
    }

    /// Whether the wait goes on after connecting, as at a server that loads its data.
    pub(super) fn outlasts_connecting(self) -> bool {
        matches!(self, Self::InPeriod(_) | Self::Explicit(_))
    }

    /// Whether no option has set the limit.
    pub(super) fn is_default(self) -> bool {
        matches!(self, Self::Restart | Self::InPeriod(_))
    }
}
