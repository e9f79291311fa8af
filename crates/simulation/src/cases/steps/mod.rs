//! Fixed sequences of requests to one server, without the engine. They detect the script mutants
//! that need an exact order of requests.

mod eras;
mod holders;
mod queue;

use crate::cases::scenes::failed_scenes;
use crate::mutant::Mutant;
use crate::plan::{Plan, Weather};
use crate::time::{MILLISECOND, Nanos, SECOND, ms};
use crate::world::message::Call;
use crate::world::message::value;
use crate::world::server::Server;
use redismutex_core::Fence;
use redismutex_core::engine::CallMode;
use redismutex_core::protocol::plain::RawCommand;
use redismutex_core::protocol::settling::{Confirmed, ERA, EraScope, Grant, Settling, Vote};
use redismutex_core::protocol::settling::{restore, settle};
use redismutex_core::protocol::{
    AcquireReply, Command, Gate, LockKeys, Request, Script, Value, era_of, waiter_entry,
};
use redismutex_testkit::{Replication, Rng};
use std::sync::Arc;
use std::time::Duration;

/// The matrix column for mutants that only a case detects.
pub(crate) const STEPS: &str = "steps";

const LONGEST: Duration = ms(3_000);

/// Returns whether the server behaves correctly.
type Case = fn(&mut Steps) -> bool;

/// The cases about grants and votes, each with the failure that it detects.
const CASES: [(&str, Case); 16] = [
    ("a waiter gets the lock that a stale holder releases", hands_nothing_on),
    ("a grant that may have ended is confirmed", grants_no_old_grant),
    ("a late request of a holder brings back what it has released", stays_released),
    ("a holder comes back to a server that has settled", stays_lost),
    ("a holder is enough before replicas confirm the history", waits_for_replicas),
    ("a promoted server without a record grants at once", settles_without_record),
    ("the era record of another replication id counts", checks_replication_id),
    (
        "a server without data grants at once to a client that saw its old data",
        settles_for_earlier_client,
    ),
    ("only the first client can report a data loss", settles_for_second_client),
    ("a slot does not settle with its server", settles_in_slot),
    ("a server waits for the leases of its last client only", settles_for_longest_lease),
    ("a holder takes the vote that another has", leaves_votes_alone),
    ("a vote that was taken away by force comes back", leaves_released_votes_alone),
    ("the last server that voted gives its vote no second time", votes_again),
    ("a lock is taken over while the server settles", waits_before_it_is_adopted),
    ("a holder is enough for a server that votes", settles_as_voter),
];

/// Runs all cases and scenes. Returns each failure's description and the promise that it broke. A
/// case checks no promise, so it has `STEPS` instead.
pub fn wrong_steps(mutant: Option<&'static Mutant>) -> Vec<(&'static str, String)> {
    let cases = CASES.iter().chain(eras::CASES).chain(holders::CASES).chain(queue::CASES);
    let wrong = cases.filter(|(_, case)| !case(&mut Steps::new(mutant)));
    wrong
        .map(|(description, _)| (*description, STEPS.to_owned()))
        .chain(failed_scenes(mutant))
        .collect()
}

/// The server of a case, with its clock and its only lock.
struct Steps {
    server: Server,
    now: Nanos,
    keys: Arc<LockKeys>,
}

impl Steps {
    fn new(mutant: Option<&'static Mutant>) -> Self {
        let plan = Plan { mutant, ..Plan::of(0).under(Weather::Failovers) };
        let server = Server::new(&plan, &mut Rng::new(0));
        let keys = LockKeys::of(b"key").expect("a valid key");
        Self { server, now: 0, keys: keys.into() }
    }

    /// Returns `None` for an error reply.
    fn ask(&mut self, call: &Call) -> Option<Value> {
        self.now += MILLISECOND;
        self.server.begin_request(self.now);
        let reply = self.server.run(call);
        value(reply).ok()
    }

    fn send(&mut self, argv: RawCommand) -> Option<Value> {
        self.ask(&Call::Command(argv))
    }

    fn run(&mut self, script: Script, command: Command) -> Option<Value> {
        let request = Request { keys: self.keys.clone(), command };
        self.ask(&Call::Script { script, mode: CallMode::InFull, request })
    }

    /// Returns the fence if the lock is granted. Otherwise the token joins the queue.
    fn acquires(&mut self, token: &str) -> Option<Fence> {
        self.acquires_by(Script::Acquire(Gate::Server), None, token)
    }

    /// Acquires with `script`. If `giver` is set, adopts the lock that this owner token holds.
    fn acquires_by(&mut self, script: Script, giver: Option<&str>, token: &str) -> Option<Fence> {
        let (expiry, token, label) = (LONGEST, Arc::from(token), Arc::from(""));
        let entry = waiter_entry(expiry, Err(LONGEST), 1, &token, &label);
        let (entry, window) = (Some(entry.into()), LONGEST);
        let giver = giver.map(Arc::from);
        let command = Command::Acquire { token, expiry, label, entry, window, ticket: 0, giver };
        match AcquireReply::parse(&self.run(script, command)?) {
            Ok(AcquireReply::Granted(fence)) => fence,
            _ => None,
        }
    }

    fn releases(&mut self, token: &str) -> bool {
        // Send an `entry`, as a client does if a restore of this token may be in flight.
        let entry = Some(Arc::default());
        let command = Command::Release { token: token.into(), entry };
        self.run(Script::Release(Gate::Server), command) == Some(Value::Int(1))
    }

    /// Runs the settle script for a client that last saw the replication id `known`. Returns the
    /// current id.
    fn settles(&mut self, known: &str, confirmed: Confirmed<'_>) -> String {
        self.settles_for(LONGEST, known, confirmed)
    }

    fn settles_for(&mut self, longest: Duration, known: &str, confirmed: Confirmed<'_>) -> String {
        let argv = settle(ERA, longest, known, confirmed, EraScope::Server);
        let reply = self.send(argv).and_then(|reply| Settling::parse(&reply));
        reply.map(|reply| reply.history).unwrap_or_default()
    }

    /// Runs the settle script for the server, and then for the slot of the lock.
    fn settles_slot(&mut self, known: &str) {
        let argv = settle(ERA, LONGEST, known, Confirmed::NotNeeded, EraScope::Server);
        let reply = self.send(argv).and_then(|reply| Settling::parse(&reply));
        let server = reply.expect("it grants locks");
        let record = era_of(self.keys.slot());
        self.send(settle(&record, LONGEST, "", Confirmed::NotNeeded, EraScope::Slot(&server)));
    }

    /// Restarts the server without data.
    fn forgets(&mut self) {
        self.server.machine.lose_data();
        let history = format!("{:040x}", 7);
        self.server.machine.set_replication(Replication { history, ..Replication::default() });
    }

    /// Restores a holder's lock after a failover. Returns whether the server accepted it.
    fn restores(&mut self, token: &str, fence: Fence, history: &str) -> bool {
        self.restores_as(token, fence, history, Vote::Sole)
    }

    /// As `restores`, on a server that may be part of a quorum.
    fn restores_as(&mut self, token: &str, fence: Fence, history: &str, vote: Vote) -> bool {
        let keys = self.keys.clone();
        let grant = Grant { keys: &keys, token, label: "", fence };
        self.send(restore(ERA, grant, LONGEST, history, vote, true)) == Some(Value::Int(1))
    }

    fn holder(&self) -> Option<Vec<u8>> {
        self.server.machine.peek(b"key").map(|(holder, _)| holder)
    }

    /// Grants the lock to "first" before any failover. Returns the replication id and the fence.
    fn begins(&mut self) -> (String, Option<Fence>) {
        let history = self.settles("", Confirmed::NotNeeded);
        (history, self.acquires("first"))
    }

    /// Promotes a replica that has all data.
    fn fails_over(&mut self) {
        let history_before = self.server.machine.replication().history;
        let history = format!("{:040x}", self.now);
        let now = Replication { history, history_before, ..Replication::default() };
        self.server.machine.set_replication(now);
    }
}

/// No hand-off during the failover pause: the queue may be stale, and the lock held by another.
fn hands_nothing_on(steps: &mut Steps) -> bool {
    steps.begins();
    steps.acquires("waiter");
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.releases("first") && steps.holder().is_none()
}

/// After a failover, even "first" is refused: the old primary may have granted its lock to another.
fn grants_no_old_grant(steps: &mut Steps) -> bool {
    steps.begins();
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.acquires("first").is_none()
}

/// After a failover, an adoption is refused: another may have adopted the lock on the old primary.
fn waits_before_it_is_adopted(steps: &mut Steps) -> bool {
    steps.begins();
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.acquires_by(Script::Adopt(Gate::Server), Some("first"), "second").is_none()
}

fn stays_released(steps: &mut Steps) -> bool {
    let (_, fence) = steps.begins();
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    let Some(fence) = fence else { return false };
    let has_released = steps.releases("first");
    has_released && !steps.restores("first", fence, &history) && steps.holder().is_none()
}

/// A restore outside the failover pause is refused, because every forgotten grant has expired.
fn stays_lost(steps: &mut Steps) -> bool {
    let (history, fence) = steps.begins();
    let Some(fence) = fence else { return false };
    steps.releases("first") && !steps.restores("first", fence, &history)
}

/// Until replicas confirm the new primary, it must not grant, because the old primary still can.
fn waits_for_replicas(steps: &mut Steps) -> bool {
    let (_, fence) = steps.begins();
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotYet);
    let Some(fence) = fence else { return false };
    let is_back = steps.restores("first", fence, &history) && steps.releases("first");
    is_back && steps.acquires("next").is_none()
}

/// The replica was promoted before it had received any record.
fn settles_without_record(steps: &mut Steps) -> bool {
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.acquires("next").is_none()
}

/// The server must refuse a grant after a failover, even if no client has noticed the failover yet.
fn checks_replication_id(steps: &mut Steps) -> bool {
    steps.begins();
    let has_released = steps.releases("first");
    steps.fails_over();
    has_released && steps.acquires("next").is_none()
}

fn settles_for_earlier_client(steps: &mut Steps) -> bool {
    let (known, _) = steps.begins();
    steps.forgets();
    steps.settles(&known, Confirmed::NotNeeded);
    steps.acquires("next").is_none()
}

/// The first client after the restart is new, so only the second one can detect the data loss.
fn settles_for_second_client(steps: &mut Steps) -> bool {
    let (known, _) = steps.begins();
    steps.forgets();
    steps.settles("", Confirmed::NotNeeded);
    steps.settles(&known, Confirmed::NotNeeded);
    steps.acquires("next").is_none()
}

fn settles_in_slot(steps: &mut Steps) -> bool {
    let (known, _) = steps.begins();
    steps.forgets();
    steps.settles_slot("");
    steps.settles_slot(&known);
    steps.acquires_by(Script::Acquire(Gate::Slot), None, "next").is_none()
}

fn settles_for_longest_lease(steps: &mut Steps) -> bool {
    steps.begins();
    let has_released = steps.releases("first");
    steps.fails_over();
    steps.settles_for(ms(10), "", Confirmed::NotNeeded);
    steps.now += 2 * SECOND;
    has_released && steps.acquires("next").is_none()
}

/// A restore must not take another client's vote, because that client may still win a majority.
fn leaves_votes_alone(steps: &mut Steps) -> bool {
    let (_, fence) = steps.begins();
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    let Some(Fence(fence)) = fence else { return false };
    !steps.restores_as("elsewhere", Fence(fence + 1), &history, Vote::OneOfSeveral)
}

/// A restore must not bring back a vote that was released by force without the holder's knowledge.
fn leaves_released_votes_alone(steps: &mut Steps) -> bool {
    let (history, fence) = steps.begins();
    let Some(fence) = fence else { return false };
    steps.releases("first") && !steps.restores_as("first", fence, &history, Vote::OneOfSeveral)
}

/// A restore must not end a voter's pause, because another holder may rely on a forgotten vote.
fn settles_as_voter(steps: &mut Steps) -> bool {
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    steps.restores_as("holder", Fence(1), &history, Vote::OneOfSeveral)
        && steps.releases("holder")
        && steps.acquires("next").is_none()
}

/// A restore of a vote must accept a smaller fence than this server has stored, because the holder
/// took its fence from the servers that voted first.
fn votes_again(steps: &mut Steps) -> bool {
    let Some(Fence(fence)) = steps.begins().1 else { return false };
    steps.now += 4 * SECOND;
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    steps.restores_as("first", Fence(fence - 1), &history, Vote::OneOfSeveral)
}
