//! Requests in a slot that moves key by key. Its scripts can touch the lock record alone: neither
//! the queue nor the era record.

use super::{Exchange, Phase};
use crate::engine::shared_reply::{Read, SharedReply};
use crate::engine::{Connection, Env, Route};
use crate::machine::Response;
use crate::protocol::plain::Dialect;
use crate::protocol::settling::{self, Settling};
use crate::protocol::{AcquireReply, Command, Fault, FaultKind, Push, Value};
use std::sync::Arc;

impl<E: Env> Exchange<E> {
    /// Whether the lock record is used alone because its slot moves, not for lack of permission.
    fn is_moving(&self) -> bool {
        let keys = &self.request.keys;
        self.dialect == Dialect::LockOnly
            && self.refused.is_none()
            && self.route.node(keys).dialect(&keys.lock) == Dialect::Scripts
    }

    /// A release hands the lock to nobody. Waiters that queued before the move would sleep until
    /// the end of the lease.
    pub(super) fn wake_waiters_of_moving_slot(&self) {
        // They listen at the owner of the slot, wherever the lock is by now.
        if self.is_moving()
            && let Some(connection) = self.route.node(&self.request.keys).current(self.lane)
        {
            drop(connection.send(&[Push::hint_all(&self.request.keys)]));
        }
    }

    pub(super) fn acquires_in_moving_slot(&self) -> bool {
        matches!((&self.request.command, &self.route), (Command::Acquire { .. }, Route::Cluster(_)))
            && self.is_moving()
    }

    /// Loads the slot map again, unless that was just done: slots move in series, and other ones
    /// may speak for both servers by now.
    pub(super) fn reload_slots(&mut self, connection: &Arc<E::Connection>) -> Option<Phase<E>> {
        if self.redirects > 0 || (self.route.is_mapped() && !self.route.is_to_learn(self.sent)) {
            return None;
        }
        self.map_slots(connection)
    }

    /// Whether the server says that it knows no other holder: by a grant, or by sending an acquire
    /// on to the target of the move. That counts only if the server has forgotten no grants.
    pub(super) fn needs_verifying(&self, reply: &Result<Value, Fault>) -> bool {
        self.acquires_in_moving_slot()
            && match reply {
                Ok(value) => AcquireReply::is_grant(value),
                Err(fault) => &*fault.code == "ASK",
            }
    }

    /// Asks the server for its history. The question follows the reply: a failover could come
    /// between an earlier one and the request.
    pub(super) fn verify(
        &mut self,
        connection: Arc<E::Connection>,
        reply: Read,
    ) -> Option<Response> {
        let home = self.route.home(&self.node);
        let history = match home {
            Some(home) => self.send_settle(&connection, home, None),
            None => self.node.eras().and_then(|eras| {
                let words = eras.settle_without_record(&self.request);
                Some(SharedReply::new(connection.send(&[words]).pop()?, self.sent))
            }),
        };
        let Some(history) = history else {
            return Some(self.fault(Fault::unknown("the server was not asked for its history")));
        };
        self.phase = Phase::Verifying(connection, history, home, reply);
        None
    }

    /// Goes on with `reply`, unless the server settles. `home`: the slot that speaks for it.
    pub(super) fn verified(
        &mut self,
        connection: Arc<E::Connection>,
        home: Option<u16>,
        reply: Read,
        history: Result<Value, Fault>,
    ) -> Option<Response> {
        let left = history.as_ref().ok().and_then(Settling::parse).map(|said| said.left);
        let left = left.filter(|left| !left.is_zero());
        let outcome = match (home, history) {
            (_, Err(fault)) if fault.is_redirect() => Err(self.lacks_record()),
            (Some(home), history) => self.learn_history(&connection, home, history),
            // Nothing records when this pause began, so it may not end by itself.
            (None, _) if left.is_some() => Err(self.lacks_record()),
            (None, history) => history.map(drop),
        };
        if let Err(fault) = outcome {
            return Some(self.fault(self.left(fault)));
        }
        let Some(left) = left else { return self.replied(&connection, reply.0.clone(), reply.1) };
        let Some(phase) = home.and_then(|home| self.confirm(&connection, home)) else {
            return Some(self.fault(settling::fault(left)));
        };
        self.phase = phase;
        None
    }

    fn lacks_record(&self) -> Fault {
        let why = "the lock's slot is moving, and the server may have forgotten grants: it has no \
                   era record until the move has ended";
        Fault::new(FaultKind::Refusing, why).at(self.node.env().address())
    }
}
