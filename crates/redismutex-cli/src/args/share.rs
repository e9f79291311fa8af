//! The options that make a lock a semaphore or a read lock.

use crate::exit::Failure;
use clap::Args;
use redismutex::blocking::RedisMutex;
use redismutex_core::protocol::{Share, ShareSettings};

/// `--limit`, `--permits`, `--shared` and `--exclusive`.
#[derive(Args, Clone, Copy, Default)]
pub(crate) struct ShareArgs {
    /// Use the lock as a semaphore with N permits, so that up to N commands run at a time. If the
    /// holders name different limits, the smallest counts.
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// With --limit, take this many permits [default: 1]
    #[arg(long, value_name = "N")]
    permits: Option<u32>,
    /// Take a read lock. Any number of readers run together, but never at the same time as an
    /// exclusive lock on the same key, which is the write lock.
    #[arg(short, long, overrides_with_all = ["shared", "exclusive"])]
    shared: bool,
    /// Take the whole lock, which is the default. As in flock, the last of -s and -x counts.
    #[arg(
        short = 'x',
        visible_short_alias = 'e',
        long,
        overrides_with_all = ["shared", "exclusive"],
        conflicts_with_all = ["limit", "permits"]
    )]
    exclusive: bool,
}

impl ShareArgs {
    /// The share that the options ask for, or `None` for the whole lock. Fails if they contradict
    /// each other.
    pub(crate) fn share(self) -> Result<Option<Share>, Failure> {
        let Self { limit, permits, shared, .. } = self;
        let message = match (limit, permits) {
            (Some(_), _) if shared => {
                "--shared and --limit contradict each other: use --shared for any number of \
                 readers, or --limit N for at most N"
            }
            (None, Some(_)) if shared => "a read lock has no permits: leave out --permits",
            (None, Some(_)) => "--permits needs --limit: add --limit N, the number of all permits",
            _ => {
                let settings = ShareSettings { limit, permits, is_shared: shared };
                // The library's messages about the values begin with the name of the option.
                return settings.share().map_err(|message| Failure::usage(format!("--{message}")));
            }
        };
        Err(Failure::usage(message))
    }

    /// Whether any of the options was given.
    pub(crate) fn is_given(self) -> bool {
        self.limit.is_some() || self.permits.is_some() || self.shared
    }

    pub(crate) fn apply(self, mutex: RedisMutex) -> RedisMutex {
        let mutex = mutex.with_limit(self.limit).with_permits(self.permits.unwrap_or(1));
        if self.shared { mutex.shared() } else { mutex }
    }
}
