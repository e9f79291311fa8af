//! Notices a server that keeps refusing a waiting command, which even `--quiet` must not hide.

use crate::text::span;
use redismutex_core::protocol::Fault;
use std::time::{Duration, Instant};

/// A shorter refusal may be a restart or a failover, which is worth no mail from cron.
const LASTING_AFTER: Duration = Duration::from_secs(30);
/// A wait shows no fault between two of its acquisitions, so a shorter gap ends no refusal.
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// Times the faults of one wait. A failover pause is no refusal, since it ends by itself.
#[derive(Default)]
pub(crate) struct LastingRefusal(Option<Streak>);

struct Streak {
    first: Instant,
    latest: Instant,
    is_reported: bool,
}

impl LastingRefusal {
    /// Takes the present fault of the wait, and describes the refusal if it has lasted.
    pub(crate) fn update(&mut self, fault: Option<&Fault>) -> Option<String> {
        let now = Instant::now();
        let Some(cause) = fault.filter(|fault| !fault.is_pause()) else {
            self.0.take_if(|streak| now - streak.latest > LONGEST_GAP);
            return None;
        };
        let streak = self.0.get_or_insert(Streak { first: now, latest: now, is_reported: false });
        streak.latest = now;
        let lasted = now - streak.first;
        (lasted >= LASTING_AFTER)
            .then(|| format!("requests have failed for {}: {cause}", span(lasted)))
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_none()
    }

    /// The warning with the `description` from [`update`](Self::update), once for each refusal.
    pub(crate) fn take_warning(&mut self, key: &str, description: &str) -> Option<String> {
        let was_reported = std::mem::replace(&mut self.0.as_mut()?.is_reported, true);
        (!was_reported).then(|| format!("still waiting for lock {key}: {description}"))
    }
}
