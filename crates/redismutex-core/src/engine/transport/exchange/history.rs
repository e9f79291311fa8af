//! Requests to a server that may have forgotten grants: which script is called, and what is sent
//! first.

use super::{Exchange, MAX_HISTORY_REQUESTS, MAX_REDIRECTS, Phase};
use crate::engine::failover::eras::{Era, Eras};
use crate::engine::shared_reply::SharedReply;
use crate::engine::{Connection, Env};
use crate::lease::length_for;
use crate::machine::Response;
use crate::protocol::plain::{Dialect, RawCommand};
use crate::protocol::settling::{self, EraScope, Grant, Settling, Vote};
use crate::protocol::{AcquireReply, Command, Fault, FaultKind, Script, Value, era_of};
use crate::{ConnectionId, Instant};
use std::sync::Arc;

/// How many slots are searched for the server's record if its home slot has none. The former home
/// slot is among them unless the server has about 30 times as many slots as before.
const FORMER_HOME_SLOTS: usize = 64;

impl<E: Env> Exchange<E> {
    /// What is known of the server's history, where it decides about this request.
    pub(super) fn eras(&self) -> Option<&Eras> {
        let can_look = self.dialect == Dialect::Scripts && !self.asking;
        self.node.eras().filter(|eras| can_look && eras.is_suspect())
    }

    /// What the server said on this connection.
    pub(super) fn era(&self, connection: ConnectionId) -> Option<Era> {
        let eras = self.eras()?;
        eras.on(self.lane, connection, eras.slot(&self.request.keys))
    }

    /// The script to call on this connection; `None`: plain commands are sent.
    pub(super) fn script(&self, connection: ConnectionId) -> Option<Script> {
        let script = self.dialect.script(&self.request)?;
        let Some(eras) = self.eras() else { return Some(script) };
        if self.era(connection).is_some_and(|era| era.is_refused) {
            return Some(script);
        }
        Some(match (script, eras.is_by_slot()) {
            (Script::Acquire, false) => Script::AcquireSettling,
            (Script::Acquire, true) => Script::AcquireInSlot,
            (Script::Adopt, false) => Script::AdoptSettling,
            (Script::Adopt, true) => Script::AdoptInSlot,
            (Script::Release, false) => Script::ReleaseSettling,
            (Script::Release, true) => Script::ReleaseInSlot,
            (Script::Inspect, false) => Script::InspectSettling,
            (Script::Inspect, true) => Script::InspectInSlot,
            _ => script,
        })
    }

    /// What is sent on this connection instead of the request, or before it.
    pub(super) fn instead(
        &mut self,
        connection: &Arc<E::Connection>,
        in_full: bool,
    ) -> Option<Phase<E>> {
        if self.is_first_acquire(connection.id())
            && let Some(phase) = self.ask_for_home(connection)
        {
            return Some(phase);
        }
        if self.acquires_in_moving_slot() {
            return self.reload_slots(connection);
        }
        let (eras, now) = (self.eras()?, self.sent);
        let era = self.era(connection.id());
        // A holder that releases has to know whether it must show itself first.
        let is_first = era.is_none() && self.holder.is_some();
        if self.must_settle || is_first || eras.is_to_ask(era.as_ref(), &self.request, now) {
            return self.ask_for_history(connection);
        }
        let lacks_vote = self.voter.is_some() && self.is_missing;
        let era = era.filter(|era| now < era.settles_until || lacks_vote)?;
        let holder = self.holder.as_ref().filter(|holder| holder.is_valid(now))?;
        let lease = &holder.lease;
        let (keys, token, label) = (&lease.keys, &lease.token, &lease.label);
        let grant = Grant { keys, token, label, fence: lease.fence? };
        let (record, said) = (era_of(eras.slot(keys)), era.said?);
        // What the holder relies on. An earlier renewal may have been longer than this one.
        let left = length_for(now.until(lease.deadline()));
        let vote = self.voter.map_or(Vote::Sole, |it| lease.missing_votes.of(it, lease.deadline()));
        let restore = |expiry| {
            let words = settling::restore(&record, grant, expiry, &said.history, vote, in_full);
            send(connection, words)
        };
        match self.request.command {
            Command::Renew { expiry, .. } => {
                let reply = restore(expiry.max(left))?;
                self.written_on = Some(connection.id());
                Some(Phase::Called(connection.clone(), reply))
            }
            Command::Extend { expiry, .. } if self.is_missing => {
                let reply = restore(expiry)?;
                self.written_on = Some(connection.id());
                Some(Phase::Called(connection.clone(), reply))
            }
            // Without this the lock would be handed to nobody until the server has settled.
            Command::Release { .. } if !self.is_missing => {
                let reply = restore(left)?;
                (self.is_missing, self.written_on) = (true, Some(connection.id()));
                Some(Phase::Showing(connection.clone(), reply))
            }
            _ => None,
        }
    }

    /// Tells a release that the holder may still be showing itself to the server: the lock must not
    /// come back after it.
    pub(super) fn tell_of_showing(&mut self, script: Script, connection: ConnectionId) {
        let looks = matches!(script, Script::ReleaseSettling | Script::ReleaseInSlot);
        if looks
            && !self.has_settled(connection)
            && let Command::Release { entry, .. } = &mut self.request.command
        {
            entry.get_or_insert_default();
        }
    }

    /// Whether nobody shows itself to the server any more, as far as this connection knows.
    fn has_settled(&self, connection: ConnectionId) -> bool {
        let slot = |eras: &Eras| eras.slot(&self.request.keys);
        self.eras()
            .is_some_and(|eras| eras.has_settled(self.lane, connection, slot(eras), self.sent))
    }

    /// Whether this acquires the first lock over a connection to a server of a cluster. There the
    /// scripts look at the slot, but only a client that has asked the server for its history can
    /// tell it after a restart without any data that it may have forgotten grants.
    fn is_first_acquire(&self, connection: ConnectionId) -> bool {
        matches!(self.request.command, Command::Acquire { .. })
            && self
                .eras()
                .is_some_and(|eras| eras.is_by_slot() && !eras.has_asked_on(self.lane, connection))
    }

    /// Asks a server of a cluster for its own history, whatever slot the lock is in.
    fn ask_for_home(&mut self, connection: &Arc<E::Connection>) -> Option<Phase<E>> {
        let mapping = self.ask_for_slots(connection);
        mapping.or_else(|| self.ask_about(connection, self.route.home(&self.node)?, None))
    }

    /// Asks which servers have which slots, unless that is known: which slot speaks for a server is
    /// known only with all that it has.
    fn ask_for_slots(&mut self, connection: &Arc<E::Connection>) -> Option<Phase<E>> {
        if self.route.is_mapped() || self.redirects >= MAX_REDIRECTS {
            return None;
        }
        self.map_slots(connection)
    }

    /// Loads the slot map, and begins again at the owner of the lock's slot.
    pub(super) fn map_slots(&mut self, connection: &Arc<E::Connection>) -> Option<Phase<E>> {
        self.redirects += 1;
        let reply = self.route.ask_for_slots(&**connection)?;
        Some(Phase::Mapping(connection.clone(), reply, String::new()))
    }

    /// Asks for the history of the server and, in a cluster, then for that of the lock's slot.
    fn ask_for_history(&mut self, connection: &Arc<E::Connection>) -> Option<Phase<E>> {
        if let Some(mapping) = self.ask_for_slots(connection) {
            return Some(mapping);
        }
        let eras = self.eras()?;
        let slot = eras.slot(&self.request.keys);
        let home = self.route.home(&self.node).filter(|home| *home != slot);
        let server = home.and_then(|home| eras.on(self.lane, connection.id(), home));
        let asked = match (home, server.filter(|era| era.is_fresh(self.sent))) {
            (Some(home), None) => home,
            _ => slot,
        };
        if asked == slot {
            (self.must_settle, self.settlings) = (false, self.settlings + 1);
        }
        self.ask_about(connection, asked, None)
    }

    /// Asks for one history. `confirmed`: the one that enough replicas follow.
    pub(super) fn ask_about(
        &self,
        connection: &Arc<E::Connection>,
        asked: u16,
        confirmed: Option<&str>,
    ) -> Option<Phase<E>> {
        let reply = self.send_settle(connection, asked, confirmed)?;
        Some(Phase::Settling(connection.clone(), reply, asked))
    }

    pub(super) fn send_settle(
        &self,
        connection: &E::Connection,
        asked: u16,
        confirmed: Option<&str>,
    ) -> Option<Arc<SharedReply>> {
        let eras = self.node.eras()?;
        let home = self.route.home(&self.node).filter(|home| *home != asked);
        let server = home.and_then(|home| eras.on(self.lane, connection.id(), home));
        let said = server.and_then(|era| era.said).filter(|said| !said.history.is_empty());
        // Slots have moved, and another one speaks for the server now. It stands as the server
        // does.
        let before = eras.of_server(self.lane, connection.id(), asked);
        let others: Vec<_>;
        let (about, known) = match (&said, &before) {
            (Some(server), _) => (EraScope::Slot(server), "".into()),
            (None, Some(server)) => (EraScope::Speaker(server), "".into()),
            (None, None) if eras.is_by_slot() => {
                others = self.route.ranked_slots(&self.node).take(FORMER_HOME_SLOTS).collect();
                (EraScope::Shard(&others), eras.last(asked))
            }
            (None, None) => (eras.about(), eras.last(asked)),
        };
        let confirmed = eras.confirmed(confirmed);
        let longest = eras.longest(&self.request);
        let words = settling::settle(&era_of(asked), longest, &known, confirmed, about);
        eras.ask(self.lane, connection, asked, words, self.sent)
    }

    /// The server says that the lock is not ours: whether it may have forgotten that, and is to be
    /// asked once more.
    pub(super) fn may_be_forgotten(&mut self) -> bool {
        let is_valid = self.holder.as_ref().is_some_and(|it| it.is_valid(self.node.env().now()));
        if self.eras().is_none() || !is_valid || self.is_missing {
            return false;
        }
        self.must_settle = match self.request.command {
            Command::Renew { .. } | Command::Extend { .. } => {
                self.is_missing = true;
                self.settlings < MAX_HISTORY_REQUESTS
            }
            // It was not shown yet, unless the server was asked for this release.
            Command::Release { .. } => self.settlings == 0,
            _ => false,
        };
        self.must_settle
    }

    /// Takes in what the server said of its history, or of that of this slot.
    ///
    /// # Errors
    /// The server gave no answer, or does not grant locks.
    pub(super) fn learn_history(
        &self,
        connection: &E::Connection,
        slot: u16,
        reply: Result<Value, Fault>,
    ) -> Result<(), Fault> {
        let Some(eras) = self.node.eras() else { return Ok(()) };
        let is_own = slot == eras.slot(&self.request.keys);
        let said = match reply {
            Ok(value) => Settling::parse(&value),
            Err(fault) if fault.is_redirect() && !is_own => {
                eras.moved(self.lane, connection.id(), slot, self.node.env().now());
                return Ok(());
            }
            Err(fault) if !fault.is_about_the_way() => return Err(fault),
            Err(fault) => {
                self.warn_of_unknown_history(fault.at("the script that reads redismutex:{0}:era"));
                None
            }
        };
        if said.as_ref().is_none_or(|said| said.history.is_empty()) {
            let why = "INFO replication is refused inside scripts, or names no master_replid";
            self.warn_of_unknown_history(Fault::not_sent(why));
        }
        let (id, asked, now) = (connection.id(), self.sent, self.node.env().now());
        if said.as_ref().is_some_and(|said| !said.left.is_zero())
            && eras.on(self.lane, id, slot).is_none()
        {
            // Every holder is about to restore its lock. If this user may not load scripts, nothing
            // is lost.
            drop(connection.send(&[settling::load()]));
        }
        let is_of_server = self.route.home(&self.node).is_none_or(|home| home == slot);
        eras.learn(self.lane, id, (slot, is_of_server), asked, now, said);
        Ok(())
    }

    /// Warns, once for each server, that clients cannot tell whether it has forgotten grants.
    pub(super) fn warn_of_unknown_history(&self, why: Fault) {
        if self.node.eras().is_some_and(Eras::is_to_warn) {
            let cost = "after a failover or a restart a lock may be granted twice";
            self.node.degraded(&self.request.keys.lock, cost, why);
        }
    }

    /// If this reply grants the lock, the script has looked: the server does not settle. One that
    /// says "busy" has not.
    pub(super) fn was_granted(&self, connection: ConnectionId, reply: &Value) {
        if let Some(eras) = self.eras().filter(|eras| eras.is_by_slot())
            && matches!(self.request.command, Command::Acquire { .. })
            && AcquireReply::is_grant(reply)
        {
            let slot = eras.slot(&self.request.keys);
            eras.grants(self.lane, connection, slot, self.node.env().now());
        }
    }

    /// The script was refused before anybody asked for the history: it may only be the era record
    /// that this user may not touch.
    pub(super) fn is_to_ask_first(&self, connection: ConnectionId, fault: &Fault) -> bool {
        let is_unknown = self.eras().is_some() && self.era(connection).is_none();
        is_unknown && fault.is_about_the_way() && self.settlings < MAX_HISTORY_REQUESTS
    }

    /// Goes on with a release after the reply to its restore. `None`: the exchange goes on.
    pub(super) fn shown(
        &mut self,
        connection: Arc<E::Connection>,
        reply: Result<Value, Fault>,
        read: Instant,
    ) -> Option<Response> {
        match reply {
            Ok(_) => {
                self.write(connection, false);
                None
            }
            Err(fault)
                if fault.kind == FaultKind::NoScript
                    || fault.is_redirect()
                    || fault.refuses_digests() =>
            {
                self.is_missing = false;
                self.replied(&connection, Err(fault), read)
            }
            Err(fault) => Some(self.fault(self.left(fault))),
        }
    }

    /// If the server has become a replica, closes its connections.
    pub(super) fn left(&self, fault: Fault) -> Fault {
        if fault.is_of_a_replica() {
            self.node.leave("its server is a replica now");
        }
        fault
    }
}

fn send(connection: &Arc<impl Connection>, words: RawCommand) -> Option<crate::engine::Reply> {
    connection.send(&[words]).pop()
}
