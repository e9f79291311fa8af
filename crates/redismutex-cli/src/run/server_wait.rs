//! Turns the options of an attempt into its [`Wait`].

use super::periods::OnceSchedule;
use crate::args::RunArgs;
use redismutex_core::{AtYoungServer, InPause, Wait};
use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime};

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

    /// The whole wait of an attempt. A standby retries an outage by itself.
    pub(super) fn with_lock_wait(self, args: &RunArgs, is_standby: bool) -> Wait {
        let pause = if args.busy.wait_out_pause { InPause::Free } else { InPause::Counted };
        // A connection does not end these two: the server may still load its data, or the key may
        // be at another shard.
        let for_server = match self {
            Self::InPeriod(limit) | Self::Explicit(limit) if !is_standby => limit,
            _ => Duration::ZERO,
        };
        let wait = Wait { pause, for_server, ..Wait::at_most(args.busy.timeout()) };
        // `--nonblock` keeps cron's jobs from piling up, and must not drop one for a restart.
        if wait.is_try() { Wait { young: AtYoungServer::Stays, ..wait } } else { wait }
    }

    /// Whether no option has set the limit.
    pub(super) fn is_default(self) -> bool {
        matches!(self, Self::Restart | Self::InPeriod(_))
    }
}
