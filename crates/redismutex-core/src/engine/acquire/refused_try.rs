//! Decides whether a try that a quorum has refused is repeated.
//!
//! Simultaneous tries can split the votes, so that all are refused although the lock is free. The
//! votes do not reveal that: a ballot may end before its grants arrive, and every try against a
//! bare majority wins a vote. So the try reads the lock, after the release of its votes.

use super::AcquireCall;
use crate::Instant;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::timeout::within;
use crate::machine::Jitter;
use crate::protocol::{Inspection, Request};
use crate::quorum::InspectGoal;
use std::time::Duration;

/// A try gives up after this many reads, or this long after its first refusal.
const MOST_READS: u32 = 8;
const TIME_LIMIT: Duration = Duration::from_millis(500);
/// On a slow link, the time limit grows to this many round trips, which the reads and delays need.
const ROUND_TRIPS_PER_TRY: u32 = MOST_READS * (1 + ROUND_TRIPS_PER_DELAY);
/// The bounds of the longest random delay after a read, which doubles with each read.
const SHORTEST_DELAY: Duration = Duration::from_millis(8);
const LONGEST_DELAY: Duration = Duration::from_millis(128);
/// Tries collide if they begin within a round trip, so the delay spans at least this many.
const ROUND_TRIPS_PER_DELAY: u32 = 4;

pub(super) struct RefusedTry {
    reads: u32,
    refused_at: Instant,
    until: Instant,
    delay: Duration,
    random: Jitter,
}

impl RefusedTry {
    pub(super) fn new(token: &str, now: Instant) -> Self {
        let random = Jitter::new(token, now.0);
        Self { reads: 0, refused_at: now, until: now + TIME_LIMIT, delay: Duration::ZERO, random }
    }

    /// Returns `true` when the next try is due, or `false` if the lock counts as busy. `refused` is
    /// the owner token of the last try.
    pub(super) async fn repeats<E: Env>(
        &mut self,
        call: &mut AcquireCall<'_, E>,
        refused: &str,
    ) -> bool {
        let AcquireCall { servers, keys, .. } = *call;
        let env = servers.env();
        while self.reads < MOST_READS && env.now() < self.until {
            self.reads += 1;
            let begun = env.now();
            // A request's own deadline closes a silent connection, so `until` is too early for it.
            let deadline = begun + env.limits().reply_timeout;
            let read = servers.ask(Lane::Callers, Request::probe(keys.clone()), deadline);
            let read = read.answering(InspectGoal::Agreement).sharing(call.split_wait.as_ref());
            let Some(response) = within(env, self.until, read).await else { break };
            let is_free = match response.reply.and_then(|it| Ok(Inspection::parse(&it)?.token)) {
                Ok(None) => true,
                // A release that has to be sent again runs after the read.
                Ok(Some(token)) if token == refused.as_bytes() => false,
                Err(fault) if fault.may_pass() && self.reads < MOST_READS => false,
                Ok(Some(_)) | Err(_) => break,
            };
            let now = env.now();
            let round_trip = begun.until(now);
            let limit = (round_trip * ROUND_TRIPS_PER_TRY).min(env.limits().slow_call());
            self.until = self.until.max(self.refused_at + limit);
            let doubled = (self.delay * 2).clamp(SHORTEST_DELAY, LONGEST_DELAY);
            self.delay = doubled.max(round_trip * ROUND_TRIPS_PER_DELAY);
            env.waits_for(None);
            env.sleep_until(now + self.random.spread(self.delay.min(now.until(self.until)))).await;
            if is_free {
                return true;
            }
        }
        false
    }
}
