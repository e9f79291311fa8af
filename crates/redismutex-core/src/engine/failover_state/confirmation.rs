//! Until when the primary of a Sentinel service is confirmed, for each of its connections.

use crate::engine::connection::{Connection, Lane};
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::confirmation::{replicas_confirm_until, sentinels_confirm_until};
use crate::sync::{Mutex, lock, rank};
use crate::{ConnectionId, Instant};
use std::sync::Arc;
use std::time::Duration;

/// The evidence that a server is still the primary. It is renewed only when a reply needs it.
#[derive(Default)]
pub(crate) struct Confirmation(Mutex<ConfirmationState, { rank::SHARED_REQUEST }>);

#[derive(Default)]
struct ConfirmationState {
    lanes: [LaneConfirmation; 2],
    /// The most replicas that INFO has shown since a Sentinel's reading, and when that was sent. A
    /// Sentinel out of reach may know replicas that it had not found then.
    most_replicas: (usize, Instant),
}

#[derive(Default)]
struct LaneConfirmation {
    connection: Option<ConnectionId>,
    until: Instant,
    /// The last query to the Sentinels.
    query: Option<Arc<SharedReply>>,
}

impl Confirmation {
    /// Whether a reply on `connection` counts at `now`. Sends nothing.
    pub(crate) fn holds(&self, lane: Lane, connection: &impl Connection, now: Instant) -> bool {
        if now < self.with_lane(lane, connection, |on| on.until) {
            return true;
        }
        let Some(readings) = connection.sentinel_readings() else { return true };
        // A demotion closes the connection. The Sentinels may since have promoted the server again,
        // without the write that the reply is about.
        if connection.is_closed() {
            return false;
        }
        let until = sentinels_confirm_until(&readings, now);
        now < self.extend(lane, connection, until)
    }

    /// Takes the `lags` of the replicas from the reply to an INFO that was written at `sent`.
    pub(crate) fn on_replicas(
        &self,
        lane: Lane,
        connection: &impl Connection,
        sent: Instant,
        lags: &[Duration],
    ) {
        let readings = connection.sentinel_readings().unwrap_or_default();
        let Some(latest) = readings.iter().map(|it| it.sent).max() else { return };
        let mut state = lock(&self.0);
        let (seen, since) = state.most_replicas;
        let seen = if since == latest { seen.max(lags.len()) } else { lags.len() };
        state.most_replicas = (seen, latest);
        drop(state);
        let listed = readings.iter().map(|it| it.replicas).fold(seen, Ord::max);
        self.extend(lane, connection, replicas_confirm_until(sent, lags, listed));
    }

    /// The most replicas that a Sentinel lists, or that INFO has shown since.
    pub(crate) fn known_replicas(&self, connection: &impl Connection) -> u32 {
        let readings = connection.sentinel_readings().unwrap_or_default();
        let (seen, _) = lock(&self.0).most_replicas;
        readings.iter().map(|it| it.replicas).fold(seen, Ord::max) as u32
    }

    /// Asks the Sentinels, or shares the query that is in flight.
    pub(crate) fn ask_sentinels(
        &self,
        lane: Lane,
        connection: &impl Connection,
        now: Instant,
    ) -> Arc<SharedReply> {
        // An answered query may still have wakers, so it is dropped after unlocking.
        let mut answered = None;
        self.with_lane(lane, connection, |on| {
            answered = on.query.take_if(|query| query.is_there());
            // Under the mutex, so that callers share one query. It only hands a task to the I/O
            // thread.
            let ask = || SharedReply::new(connection.ask_sentinels(), now);
            on.query.get_or_insert_with(ask).clone()
        })
    }

    fn extend(&self, lane: Lane, connection: &impl Connection, until: Option<Instant>) -> Instant {
        self.with_lane(lane, connection, |on| {
            on.until = on.until.max(until.unwrap_or_default());
            on.until
        })
    }

    /// Calls `change` under the mutex. A new connection starts without a confirmation.
    fn with_lane<T>(
        &self,
        lane: Lane,
        connection: &impl Connection,
        change: impl FnOnce(&mut LaneConfirmation) -> T,
    ) -> T {
        let connection = Some(connection.id());
        let mut state = lock(&self.0);
        let on = &mut state.lanes[lane as usize];
        let mut former = None;
        if on.connection != connection {
            former = Some(std::mem::take(on));
            on.connection = connection;
        }
        let value = change(on);
        // The former connection's query may still have wakers.
        drop(state);
        drop(former);
        value
    }
}
