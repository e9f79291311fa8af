//! Shares the [`PrimaryState`] of the server behind one address, with its readings in flight, among
//! a mutex's requests and the task that asks the questions.

use crate::engine::connection::{Connection, Lane};
use crate::engine::failover_state::standing::{Answer, PrimaryState, SHORTEST_READING, Standing};
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::reading::ReadingForm;
use crate::sync::{Mutex, Wakers, lock, rank};
use crate::{ConnectionId, Instant};
use std::sync::Arc;
use std::task::{Wake, Waker};

/// A reading that was sent on behalf of the requests behind it.
pub(crate) struct PendingReading {
    pub(crate) connection: ConnectionId,
    pub(crate) form: ReadingForm,
    pub(crate) reply: Arc<SharedReply>,
}

/// A question for the background task: does the address still lead to this server?
pub(crate) struct AskedServer {
    /// Tells this server process from later ones.
    number: u64,
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) history: Option<u64>,
}

/// The state of the server process that the last handshake has reached.
#[derive(Default)]
pub(crate) struct AddressWatch {
    watched: Mutex<Watched, { rank::SHARED_REQUEST }>,
    /// The requests that wait for a question.
    wakers: Arc<Wakers>,
}

#[derive(Default)]
struct Watched {
    /// How often a handshake has reached another process.
    number: u64,
    run_id: Option<Arc<str>>,
    state: PrimaryState,
    /// The last reading of each lane.
    readings: [Option<Arc<PendingReading>>; 2],
    has_new_question: bool,
    has_warned: bool,
}

impl Watched {
    fn is_at(&self, connection: &impl Connection) -> bool {
        self.run_id.as_deref() == connection.server()
    }
}

impl AddressWatch {
    /// Takes a new connection, whose attempt began at `dialled`. It wakes nobody, because the node
    /// is locked. A request that waits for a question about a former process hears its end.
    pub(super) fn on_handshake(&self, connection: &impl Connection, dialled: Instant) {
        let watched = &mut *lock(&self.watched);
        let replicas = connection.facts().replication.replicas();
        if !watched.is_at(connection) {
            watched.number += 1;
            watched.run_id = connection.server().map(Into::into);
            watched.state = watched.state.for_next_process(replicas);
        }
        watched.state.on_handshake(replicas, dialled);
    }

    /// Calls `change` under the mutex. `None` if `connection` leads to a former process.
    pub(crate) fn with_state<T>(
        &self,
        connection: &impl Connection,
        change: impl FnOnce(&mut PrimaryState) -> T,
    ) -> Option<T> {
        let watched = &mut *lock(&self.watched);
        watched.is_at(connection).then(|| change(&mut watched.state))
    }

    /// Whether a grant that is pushed over `connection` counts at `now`.
    pub(super) fn trusts(&self, connection: &impl Connection, now: Instant) -> bool {
        self.with_state(connection, |state| state.standing(now)) == Some(Standing::Counts)
    }

    /// Since when the address is known to lead to another primary than `connection` does.
    pub(crate) fn replaced_at(&self, connection: &impl Connection) -> Option<Instant> {
        self.with_state(connection, |state| state.replaced_at())?
    }

    /// Queues a reading if a request that is sent at `now` needs one, or shares one in flight. The
    /// caller has to call `send_queued`.
    pub(crate) fn queue_reading(
        &self,
        lane: Lane,
        connection: &impl Connection,
        now: Instant,
    ) -> Option<Arc<PendingReading>> {
        let mut watched = lock(&self.watched);
        if !watched.is_at(connection) || !watched.state.is_reading_due(now) {
            return None;
        }
        let form = watched.state.reading_form();
        let last = &mut watched.readings[lane as usize];
        let covers = |it: &&Arc<PendingReading>| {
            it.connection == connection.id()
                && it.form == form
                && now < it.reply.sent + SHORTEST_READING
                && !it.reply.is_there()
        };
        if let Some(reading) = last.as_ref().filter(covers) {
            return Some(reading.clone());
        }
        let reply = SharedReply::new(connection.queue(&[form.command()]).pop()?, now);
        let reading = Arc::new(PendingReading { connection: connection.id(), form, reply });
        let former = last.replace(reading.clone());
        // The former reply may still have wakers.
        drop(watched);
        drop(former);
        Some(reading)
    }

    /// Returns true, once, if the cut record matters and this user cannot keep it.
    pub(crate) fn should_warn_of_record(&self) -> bool {
        let watched = &mut *lock(&self.watched);
        watched.state.lacks_record() && !std::mem::replace(&mut watched.has_warned, true)
    }

    /// Begins a question if a request that was sent at `sent` needs one. Returns whether the
    /// background task has to be woken for it.
    pub(crate) fn begin_question(&self, sent: Instant, now: Instant) -> bool {
        let watched = &mut *lock(&self.watched);
        let has_begun = watched.state.begin_question(sent, now);
        watched.has_new_question |= has_begun;
        has_begun
    }

    /// Wakes `waker` when a question is late, or has ended.
    pub(crate) fn wake_at_answer(&self, waker: &Waker) {
        self.wakers.add(waker);
    }

    pub(crate) fn take_question(&self) -> Option<AskedServer> {
        let watched = &mut *lock(&self.watched);
        std::mem::take(&mut watched.has_new_question).then(|| AskedServer {
            number: watched.number,
            run_id: watched.run_id.clone(),
            history: watched.state.history(),
        })
    }

    pub(crate) fn on_late_question(&self, asked: &AskedServer) {
        self.on_progress(asked, PrimaryState::on_late_question);
    }

    pub(crate) fn on_answer(&self, asked: &AskedServer, answer: Answer, now: Instant) {
        self.on_progress(asked, |state| state.on_answer(answer, now));
    }

    fn on_progress(&self, asked: &AskedServer, change: impl FnOnce(&mut PrimaryState)) {
        let mut watched = lock(&self.watched);
        if watched.number == asked.number {
            change(&mut watched.state);
        }
        drop(watched);
        self.wakers.clone().wake();
    }
}
