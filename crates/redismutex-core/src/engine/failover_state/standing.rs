//! Whether a lease from a primary behind one address counts. This module does no I/O.
//!
//! Such a primary does not know that it has been replaced, and its clients' connections stay open.
//! So a reply needs a recent reading of the replicas (see `protocol/failover/reading.rs`). The
//! primary is *cut off* if a replica has fallen silent and none is live. A replica is *missing* if
//! the primary is cut off, or if fewer are live than this client has seen listed. The client then
//! asks a *question*: a new look-up and connection show where the address leads.
//!
//! The first row that fits decides about a request:
//!
//! | what the client knows | standing |
//! |---|---|
//! | The server shows no replication id. | counts |
//! | A question has reached another primary. | stopped |
//! | The replication id has changed since, while the primary was cut off. | stopped |
//! | No reading covers the request, or the first sight of two silent replicas is not confirmed yet. | needs a reading |
//! | A replica is missing, and a question is due or has just begun. | needs an answer |
//! | Two or more replicas were silent, and none is live. | stopped |
//! | One was silent, none is live, and no question has confirmed the server. | stopped |
//! | Anything else, such as a failed question after a replica has closed its link. | counts |
//!
//! Ages count until a request is sent, because its lease does too.

use crate::Instant;
use crate::protocol::failover::reading::{
    CUT_KEPT_FOR, CutRecord, ListedReplicas, MAX_LIVE_LAG, ReadingForm, ReplicaPoll,
};
use crate::protocol::failover::stop::{SILENT_REPLICAS_TO_STOP, Stop};
use std::time::Duration;

/// Every reading covers the requests of this long. A replica at the greatest live lag is silent
/// after that.
pub(super) const SHORTEST_READING: Duration = Duration::from_secs(1);
/// For how long a look-up confirms the server, and so the interval of questions. The pause of a
/// promoted server is longer by this, and by as much for a cached address.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);
/// The interval of questions while only a confirmation would let locks go on.
const URGENT_INTERVAL: Duration = Duration::from_secs(1);
/// For how long replies wait for a question, unless they need a confirmation.
pub(crate) const ANSWER_AWAITED_FOR: Duration = Duration::from_secs(1);
/// An address that has not moved this long after the loss of a replica is taken to stay.
const ASKED_FOR: Duration = Duration::from_secs(300);
/// The interval of readings at a server that has answered them before, and now refuses INFO.
const REFUSED_INTERVAL: Duration = Duration::from_secs(5);
/// How many readings in a row confirm a cut. A primary that has stalled first ends the turn of its
/// event loop, and in the next one it may read a client before its replicas. Only a request that
/// follows a reply of that second turn is sure to come after their acknowledgements.
const CUT_CONFIRMATIONS: u8 = 2;
const NO_ANSWER: &str = "it got no answer in time";
pub(crate) const NEW_HISTORY: &str = "the replication id of the server has changed";

/// Whether a reply counts, as in the table above.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Counts,
    NeedsReading,
    NeedsAnswer,
    Stopped(Stop),
}

/// Where a question has found the address to lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// To the server or one of its replicas, by a look-up that ended at this instant.
    Confirmed(Instant),
    OtherPrimary,
    /// To anything else or nowhere, for this reason.
    Failed(Box<str>),
}

/// The progress of the last question.
#[derive(Clone, Debug, Default)]
enum AddressProbe {
    #[default]
    None,
    Awaited(Instant),
    /// It runs on after [`ANSWER_AWAITED_FOR`].
    Late(Instant),
    Ended(Instant),
}

/// Whether a replica is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Loss {
    #[default]
    None,
    /// The client has noticed the last loss at this instant, and asks questions.
    Since(Instant),
    /// The address has stayed for [`ASKED_FOR`].
    Accepted,
}

/// This client's copy of the cut record, in case that is refused or evicted.
#[derive(Clone, Copy, Debug, Default)]
struct Cut {
    silent: u32,
    until: Instant,
}

/// A client's readings of one server process, and its questions about that server.
#[derive(Default)]
pub(crate) struct PrimaryState {
    /// The newest reading, and when it was sent. `None` if the server shows no replication id.
    last: Option<(ReplicaPoll, Instant)>,
    refuses_script: bool,
    /// When to try another reading, if INFO has been refused since the handshake.
    retries_at: Option<Instant>,
    most_listed: u32,
    cut: Cut,
    /// How many of [`CUT_CONFIRMATIONS`] are still to come.
    confirmations_left: u8,
    /// From when a reading counts as the next of them: after the reply to the one before.
    confirms_cut_from: Instant,
    /// When the reading was sent that has shown another replication id during a cut. The server may
    /// have been demoted and promoted again, and so have lost all earlier writes.
    history_changed: Instant,
    loss: Loss,
    question: AddressProbe,
    /// Why the last question has neither confirmed the server nor found another.
    failure: Option<Box<str>>,
    confirmed_until: Instant,
    /// When a question has found another primary, unless the server was confirmed since.
    replaced_at: Option<Instant>,
}

impl PrimaryState {
    /// The state of the next server process behind the address, whose handshake lists `replicas`. A
    /// primary that has restarted lists none, although one of them may have replaced it. A
    /// successor starts afresh, or a stale look-up could lead the client back to the former
    /// primary.
    pub(super) fn for_next_process(&self, replicas: Option<ListedReplicas>) -> Self {
        let is_successor = self.replaced_at.is_some() || replicas.is_some_and(|it| it.live > 0);
        Self { most_listed: if is_successor { 0 } else { self.most_listed }, ..Self::default() }
    }

    /// Takes a handshake that began at `dialled`. It is a reading, and a question too.
    pub(crate) fn on_handshake(&mut self, replicas: Option<ListedReplicas>, dialled: Instant) {
        let Some(replicas) = replicas else { return };
        // The ACL may allow the record by now.
        self.refuses_script = false;
        self.on_reading(ReplicaPoll { replicas, record: CutRecord::Unread }, dialled, dialled);
        self.confirm(dialled);
    }

    /// Takes the reply to a reading that was sent at `sent`, and `answered` then.
    pub(crate) fn on_reading(&mut self, reading: ReplicaPoll, sent: Instant, answered: Instant) {
        if self.last.is_some_and(|(_, newest)| sent < newest) {
            return;
        }
        if self.retries_at.take().is_some() {
            // The script needs INFO too.
            self.refuses_script = false;
        }
        let now = reading.replicas;
        let before = self.last.replace((reading, sent)).map_or(now, |(it, _)| it.replicas);
        let cut_before = self.cut.silent;
        if now.history != before.history && cut_before > 0 {
            self.history_changed = sent;
        }
        if now.history != before.history || self.cut.until <= sent {
            self.cut = Cut::default();
        }
        self.cut = self.cut.after(reading, sent);
        let after_reply = answered.max(sent + Duration::from_nanos(1));
        if !self.is_stopped_by_cut() {
            self.confirmations_left = 0;
        } else if cut_before < SILENT_REPLICAS_TO_STOP && now.silent > 0 {
            self.confirmations_left = CUT_CONFIRMATIONS;
            self.confirms_cut_from = after_reply;
        } else if self.confirmations_left > 0 && sent >= self.confirms_cut_from {
            self.confirmations_left -= 1;
            self.confirms_cut_from = after_reply;
        }
        self.most_listed = self.most_listed.max(now.count());
        let is_missing = self.cut.silent > 0 || now.live < self.most_listed;
        let is_new_loss =
            now.live < before.live || now.silent > before.silent || self.cut.silent > cut_before;
        if !is_missing {
            self.loss = Loss::None;
        } else if is_new_loss || self.loss == Loss::None {
            self.loss = Loss::Since(sent);
        }
    }

    /// Takes a server's refusal of a reading that was sent at `sent`, or a reply without a
    /// replication id. Returns whether the client has just lost its readings.
    pub(crate) fn on_refused(&mut self, form: ReadingForm, sent: Instant) -> bool {
        match form {
            ReadingForm::Script => {
                self.refuses_script = true;
                false
            }
            ReadingForm::Info => {
                self.retries_at = Some(sent + REFUSED_INTERVAL);
                self.last.take().is_some()
            }
        }
    }

    /// Whether a new process would miss a stop, because this user cannot keep the cut record.
    pub(crate) fn lacks_record(&self) -> bool {
        self.refuses_script && self.most_listed >= SILENT_REPLICAS_TO_STOP
    }

    /// How many replicas this client has seen, unless it has accepted the loss of one.
    pub(super) fn expected_replicas(&self) -> u32 {
        if self.loss == Loss::Accepted { 0 } else { self.most_listed }
    }

    /// The end of the server's replication id.
    pub(super) fn history(&self) -> Option<u64> {
        self.last.map(|(reading, _)| reading.replicas.history)
    }

    pub(super) fn replaced_at(&self) -> Option<Instant> {
        self.replaced_at
    }

    /// The form of the next reading.
    pub(super) fn reading_form(&self) -> ReadingForm {
        let has_backlog = self.last.is_some_and(|(reading, _)| reading.replicas.has_backlog);
        if has_backlog && !self.refuses_script { ReadingForm::Script } else { ReadingForm::Info }
    }

    /// Whether a reading has to travel with a request that is sent at `now`. While the primary is
    /// cut off, it travels with each, so that locks resume as soon as a replica returns or an
    /// operator ends the stop.
    pub(super) fn is_reading_due(&self, now: Instant) -> bool {
        if self.last.is_none() {
            return self.retries_at.is_some_and(|when| when <= now);
        }
        let is_held_up =
            self.stop(now).is_some() || matches!(self.standing(now), Standing::Stopped(_));
        is_held_up || !self.is_covered(now)
    }

    fn is_covered(&self, sent: Instant) -> bool {
        let Some((reading, read)) = self.last else { return false };
        let is_whole =
            reading.record != CutRecord::Unread || self.reading_form() == ReadingForm::Info;
        let is_final = is_whole && self.confirmations_left == 0;
        is_final && sent < read + SHORTEST_READING + (MAX_LIVE_LAG - reading.replicas.lag)
    }

    /// The standing of the reply to a request that was sent at `sent`.
    pub(crate) fn standing(&self, sent: Instant) -> Standing {
        if self.last.is_none() {
            return Standing::Counts;
        }
        if self.replaced_at.is_some() {
            return Standing::Stopped(Stop::Replaced);
        }
        if sent < self.history_changed {
            return Standing::Stopped(Stop::Unconfirmed(NEW_HISTORY.into()));
        }
        if !self.is_covered(sent) {
            return Standing::NeedsReading;
        }
        let is_awaited = match self.question {
            AddressProbe::Awaited(_) => true,
            AddressProbe::Late(_) => self.needs_confirmation(),
            AddressProbe::None | AddressProbe::Ended(_) => self.is_question_due(sent),
        };
        if self.is_unconfirmed(sent) && is_awaited {
            return Standing::NeedsAnswer;
        }
        self.stop(sent).map_or(Standing::Counts, Standing::Stopped)
    }

    /// Why a reply would not count if no further answer came.
    pub(crate) fn stop(&self, sent: Instant) -> Option<Stop> {
        let silent = self.cut.silent;
        if self.is_stopped_by_cut() {
            let left = sent.until(self.cut.until);
            return Some(Stop::CutOff { silent, left, can_read_record: !self.refuses_script });
        }
        if self.needs_confirmation() && self.is_unconfirmed(sent) {
            return Some(Stop::Unconfirmed(self.failure.clone().unwrap_or(NO_ANSWER.into())));
        }
        None
    }

    /// Whether the primary is cut off from enough replicas to stop for that alone.
    fn is_stopped_by_cut(&self) -> bool {
        self.cut.silent >= SILENT_REPLICAS_TO_STOP
    }

    /// Whether the primary is cut off, but not from enough replicas to stop for that alone.
    fn needs_confirmation(&self) -> bool {
        (1..SILENT_REPLICAS_TO_STOP).contains(&self.cut.silent)
    }

    fn is_unconfirmed(&self, sent: Instant) -> bool {
        matches!(self.loss, Loss::Since(_)) && self.confirmed_until <= sent
    }

    fn is_question_due(&self, sent: Instant) -> bool {
        let interval = if self.needs_confirmation() { URGENT_INTERVAL } else { CONFIRMED_FOR };
        let has_turn = match self.question {
            AddressProbe::None => true,
            AddressProbe::Awaited(_) | AddressProbe::Late(_) => false,
            AddressProbe::Ended(begun) => begun + interval <= sent,
        };
        has_turn && (self.is_unconfirmed(sent) || self.replaced_at.is_some())
    }

    /// Begins a question if a request that was sent at `sent` needs one. Returns whether it has.
    pub(super) fn begin_question(&mut self, sent: Instant, now: Instant) -> bool {
        let is_due = self.is_question_due(sent);
        if is_due {
            self.question = AddressProbe::Awaited(now);
        }
        is_due
    }

    pub(super) fn on_late_question(&mut self) {
        if let AddressProbe::Awaited(begun) = self.question {
            self.question = AddressProbe::Late(begun);
        }
    }

    pub(super) fn on_answer(&mut self, answer: Answer, now: Instant) {
        let (AddressProbe::Awaited(begun) | AddressProbe::Late(begun)) = self.question else {
            return;
        };
        self.question = AddressProbe::Ended(begun);
        self.failure = None;
        match answer {
            Answer::Confirmed(looked_up) => self.confirm(looked_up),
            Answer::OtherPrimary => self.replaced_at = self.replaced_at.or(Some(now)),
            Answer::Failed(why) => self.failure = Some(why),
        }
    }

    fn confirm(&mut self, looked_up: Instant) {
        if self.replaced_at.is_some_and(|replaced| looked_up < replaced) {
            return;
        }
        self.replaced_at = None;
        self.confirmed_until = self.confirmed_until.max(looked_up + CONFIRMED_FOR);
        // A client at a stopped primary goes on asking, or it would never find a successor.
        let is_stopped = self.is_stopped_by_cut();
        if matches!(self.loss, Loss::Since(lost) if lost + ASKED_FOR <= looked_up) && !is_stopped {
            self.loss = Loss::Accepted;
        }
    }
}

impl Cut {
    fn after(self, reading: ReplicaPoll, sent: Instant) -> Self {
        let recorded = match reading.record {
            _ if reading.replicas.live > 0 => return Self::default(),
            CutRecord::Ended => return Self::default(),
            CutRecord::Silent { count, left } => Self { silent: count, until: sent + left },
            CutRecord::Unread | CutRecord::Absent => Self::default(),
        };
        let listed = Self { silent: reading.replicas.silent, until: sent + CUT_KEPT_FOR };
        let greater = |known: Self, new: Self| if new.silent > known.silent { new } else { known };
        greater(greater(self, recorded), listed)
    }
}

#[cfg(test)]
mod tests;
