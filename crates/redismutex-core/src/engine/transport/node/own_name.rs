//! Reconnects when a node of a cluster redirects to the name by which the client knows it.
//!
//! No server redirects to itself, so the name has passed to the slot's new owner.

use crate::engine::connection::{Connection, Lane};
use crate::engine::env::Env;
use crate::engine::transport::node::Node;
use crate::engine::transport::node::connecting::Connecting;
use crate::sync::lock;
use crate::{ConnectionId, Instant};
use std::sync::Arc;
use std::time::Duration;

const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(5);

/// Spaces the reconnections while the name still leads to the former owner, because each disturbs
/// the locks in its other slots. For the same reason, a success there does not reset it.
#[derive(Default)]
pub(super) struct NameSchedule {
    /// The first reconnection of this series, and the earliest time of the next.
    series: Option<(Instant, Instant)>,
}

impl NameSchedule {
    /// Takes a redirect, and returns whether it is time to reconnect.
    fn is_due(&mut self, now: Instant) -> bool {
        let first = match self.series {
            Some((_, next)) if now < next => return false,
            Some((first, next)) if now < next + MAX_INTERVAL => first,
            _ => now,
        };
        let interval = (first.until(now) / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        self.series = Some((first, now + interval));
        true
    }
}

impl<E: Env> Node<E> {
    /// Takes a MOVED to `address` that came on the connection `redirected`. If that is this node's
    /// own name, returns the wait for another connection, unless it is too early for one.
    pub(crate) fn follow_own_name(
        self: &Arc<Self>,
        address: &str,
        lane: Lane,
        redirected: ConnectionId,
    ) -> Option<Connecting<E>> {
        if self.env.at(address).address() != self.env.address() {
            return None;
        }
        let now = self.env.now();
        let mut state = lock(&self.state);
        let is_current = state.live(lane).is_some_and(|it| it.id() == redirected);
        if is_current && !state.is_doubted {
            if !state.name_schedule.is_due(now) {
                return None;
            }
            state.is_doubted = true;
        }
        drop(state);
        Some(self.replacement(lane, redirected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_begin_at_once_and_become_rare() {
        let mut schedule = NameSchedule::default();
        let mut is_due = |ms: &u64| schedule.is_due(Instant(0) + Duration::from_millis(*ms));
        let times: Vec<_> = (0..60_000).filter(&mut is_due).collect();
        assert_eq!(times[..3], [0, 500, 1000]);
        assert_eq!(times[times.len() - 1] - times[times.len() - 2], 5000);
        let next_failover: Vec<_> = (90_000..91_000).filter(is_due).collect();
        assert_eq!(next_failover, [90_000, 90_500]);
    }
}
