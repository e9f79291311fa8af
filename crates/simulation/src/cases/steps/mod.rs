//! What random runs seldom meet: a server is asked in one certain order. Each mistake in the
//! scripts that only such an order shows has a case here.

mod eras;
mod holders;
mod queue;

use crate::cases::scenes::wrong_scenes;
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
    AcquireReply, Command, LockKeys, Request, Script, Value, era_of, waiter_entry,
};
use redismutex_testkit::{Replication, Rng};
use std::sync::Arc;
use std::time::Duration;

/// The column of what only certain steps show, in the place of a promise.
pub(crate) const STEPS: &str = "steps";

/// No lease is longer.
const LONGEST: Duration = ms(3_000);

/// A case: whether the server does what it should.
type Case = fn(&mut Steps) -> bool;

/// The cases about grants and votes, by what must not happen.
const CASES: [(&str, Case); 16] = [
    ("a waiter gets the lock that a forgotten holder gives back", hands_nothing_on),
    ("an acquisition whose grant may be over is told of it", grants_no_old_grant),
    ("a late request of a holder brings back what it has released", stays_released),
    ("a holder comes back to a server that has settled", stays_lost),
    ("a holder is enough before replicas confirm the history", waits_for_replicas),
    ("a promoted server without a record grants at once", settles_without_record),
    ("the record of another history counts", heeds_its_own_history),
    ("a server without data grants at once to those who knew it", heeds_those_who_knew),
    ("a server heeds only those who come first", heeds_those_who_come_later),
    ("a slot does not settle with its server", settles_in_slot),
    ("a server waits for the leases of its last client only", heeds_the_longest_lease),
    ("a holder takes the vote that another has", leaves_votes_alone),
    ("a vote that was taken away by force comes back", leaves_released_votes_alone),
    ("the last server that voted gives its vote no second time", votes_again),
    ("a lock is taken over while the server settles", waits_before_it_is_adopted),
    ("a holder is enough for a server that votes", settles_as_voter),
];

/// What goes wrong with this mistake in one certain order of events, if any of it does, and which
/// promise that breaks; `steps` where only scripts were run.
pub fn wrong_steps(mutant: Option<&'static Mutant>) -> Vec<(&'static str, String)> {
    let cases = CASES.iter().chain(eras::CASES).chain(holders::CASES).chain(queue::CASES);
    let wrong = cases.filter(|(_, case)| !case(&mut Steps::new(mutant)));
    wrong.map(|(what, _)| (*what, STEPS.to_owned())).chain(wrong_scenes(mutant)).collect()
}

/// One server, and everybody who asks it.
struct Steps {
    server: Server,
    now: Nanos,
    keys: Arc<LockKeys>,
}

impl Steps {
    fn new(mutant: Option<&'static Mutant>) -> Self {
        let plan = Plan { mutant, ..Plan::of(0).under(Weather::Failovers) };
        let server = Server::new(&plan, &mut Rng::new(0));
        let keys = LockKeys::of(b"key").expect("a good key");
        Self { server, now: 0, keys: keys.into() }
    }

    /// `None`: the server refuses.
    fn ask(&mut self, call: &Call) -> Option<Value> {
        self.now += MILLISECOND;
        self.server.begin_request(self.now);
        let reply = self.server.run(call);
        value(reply).ok()
    }

    fn send(&mut self, words: RawCommand) -> Option<Value> {
        self.ask(&Call::Command(words))
    }

    fn run(&mut self, script: Script, command: Command) -> Option<Value> {
        let request = Request { keys: self.keys.clone(), command };
        self.ask(&Call::Script { script, how: CallMode::InFull, request })
    }

    /// Whether the lock is granted. A client that does not get it waits.
    fn acquires(&mut self, token: &str) -> Option<Fence> {
        self.acquires_by(Script::AcquireSettling, None, token)
    }

    /// The same; `giver`: the holder has given its lock away.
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
        // It may be showing itself.
        let entry = Some(Arc::default());
        let command = Command::Release { token: token.into(), entry };
        self.run(Script::ReleaseSettling, command) == Some(Value::Int(1))
    }

    /// The server's history, after a client asked for it that knew this one before.
    fn settles(&mut self, known: &str, confirmed: Confirmed<'_>) -> String {
        self.settles_for(LONGEST, known, confirmed)
    }

    fn settles_for(&mut self, longest: Duration, known: &str, confirmed: Confirmed<'_>) -> String {
        let words = settle(ERA, longest, known, confirmed, EraScope::Server);
        let said = self.send(words).and_then(|said| Settling::parse(&said));
        said.map(|said| said.history).unwrap_or_default()
    }

    /// The history of the lock's slot, after that of its server.
    fn settles_slot(&mut self, known: &str) {
        let words = settle(ERA, LONGEST, known, Confirmed::NotNeeded, EraScope::Server);
        let said = self.send(words).and_then(|said| Settling::parse(&said));
        let server = said.expect("it grants locks");
        let record = era_of(self.keys.slot());
        self.send(settle(&record, LONGEST, "", Confirmed::NotNeeded, EraScope::Slot(&server)));
    }

    /// It restarts without any data.
    fn forgets(&mut self) {
        self.server.machine.lose_data();
        let history = format!("{:040x}", 7);
        self.server.machine.set_replication(Replication { history, ..Replication::default() });
    }

    /// A valid holder shows itself.
    fn restores(&mut self, token: &str, fence: Fence, history: &str) -> bool {
        self.shows(token, fence, history, Vote::Sole)
    }

    /// The same at a server that may vote with others.
    fn shows(&mut self, token: &str, fence: Fence, history: &str, vote: Vote) -> bool {
        let keys = self.keys.clone();
        let grant = Grant { keys: &keys, token, label: "", fence };
        self.send(restore(ERA, grant, LONGEST, history, vote, true)) == Some(Value::Int(1))
    }

    fn holder(&self) -> Option<Vec<u8>> {
        self.server.machine.peek(b"key").map(|(holder, _)| holder)
    }

    /// A server that nobody replaced grants the lock, and that is long ago enough for it to have
    /// settled.
    fn begins(&mut self) -> (String, Option<Fence>) {
        let history = self.settles("", Confirmed::NotNeeded);
        (history, self.acquires("first"))
    }

    /// A replica takes over that has all of this.
    fn fails_over(&mut self) {
        let history_before = self.server.machine.replication().history;
        let history = format!("{:040x}", self.now);
        let now = Replication { history, history_before, ..Replication::default() };
        self.server.machine.set_replication(now);
    }
}

/// The waiter may have had the lock already, and somebody else after it.
fn hands_nothing_on(steps: &mut Steps) -> bool {
    steps.begins();
    steps.acquires("waiter");
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.releases("first") && steps.holder().is_none()
}

/// The grant may have been cut short at the server before, and given to somebody else.
fn grants_no_old_grant(steps: &mut Steps) -> bool {
    steps.begins();
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.acquires("first").is_none()
}

/// Somebody may have taken it over at the server before.
fn waits_before_it_is_adopted(steps: &mut Steps) -> bool {
    steps.begins();
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.acquires_by(Script::AdoptSettling, Some("first"), "second").is_none()
}

fn stays_released(steps: &mut Steps) -> bool {
    let (_, fence) = steps.begins();
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    let Some(fence) = fence else { return false };
    let has_released = steps.releases("first");
    has_released && !steps.restores("first", fence, &history) && steps.holder().is_none()
}

/// A server that has settled has forgotten nothing that still counts.
fn stays_lost(steps: &mut Steps) -> bool {
    let (history, fence) = steps.begins();
    let Some(fence) = fence else { return false };
    steps.releases("first") && !steps.restores("first", fence, &history)
}

/// The server before may still grant the lock, and have that acknowledged.
fn waits_for_replicas(steps: &mut Steps) -> bool {
    let (_, fence) = steps.begins();
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotYet);
    let Some(fence) = fence else { return false };
    let is_back = steps.restores("first", fence, &history) && steps.releases("first");
    is_back && steps.acquires("next").is_none()
}

/// It had not even heard of the first holder of all.
fn settles_without_record(steps: &mut Steps) -> bool {
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.acquires("next").is_none()
}

/// The client does not know yet that another server answers it.
fn heeds_its_own_history(steps: &mut Steps) -> bool {
    steps.begins();
    let has_released = steps.releases("first");
    steps.fails_over();
    has_released && steps.acquires("next").is_none()
}

fn heeds_those_who_knew(steps: &mut Steps) -> bool {
    let (known, _) = steps.begins();
    steps.forgets();
    steps.settles(&known, Confirmed::NotNeeded);
    steps.acquires("next").is_none()
}

/// The first client after the restart knew nothing of it.
fn heeds_those_who_come_later(steps: &mut Steps) -> bool {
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
    steps.acquires_by(Script::AcquireInSlot, None, "next").is_none()
}

fn heeds_the_longest_lease(steps: &mut Steps) -> bool {
    steps.begins();
    let has_released = steps.releases("first");
    steps.fails_over();
    steps.settles_for(ms(10), "", Confirmed::NotNeeded);
    steps.now += 2 * SECOND;
    has_released && steps.acquires("next").is_none()
}

/// The client that has this vote may still get the others.
fn leaves_votes_alone(steps: &mut Steps) -> bool {
    let (_, fence) = steps.begins();
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    let Some(Fence(fence)) = fence else { return false };
    !steps.shows("elsewhere", Fence(fence + 1), &history, Vote::OneOfSeveral)
}

/// The holder does not know yet that somebody has released its lock.
fn leaves_released_votes_alone(steps: &mut Steps) -> bool {
    let (history, fence) = steps.begins();
    let Some(fence) = fence else { return false };
    steps.releases("first") && !steps.shows("first", fence, &history, Vote::OneOfSeveral)
}

/// It may have forgotten a vote that still counts for somebody else.
fn settles_as_voter(steps: &mut Steps) -> bool {
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    steps.shows("holder", Fence(1), &history, Vote::OneOfSeveral)
        && steps.releases("holder")
        && steps.acquires("next").is_none()
}

/// The holder's fence is that of the servers that voted first, so this one has noted a greater one.
fn votes_again(steps: &mut Steps) -> bool {
    let Some(Fence(fence)) = steps.begins().1 else { return false };
    steps.now += 4 * SECOND;
    steps.fails_over();
    let history = steps.settles("", Confirmed::NotNeeded);
    steps.shows("first", Fence(fence - 1), &history, Vote::OneOfSeveral)
}
