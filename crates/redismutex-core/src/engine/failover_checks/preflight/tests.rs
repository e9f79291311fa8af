//! The rows of the table in `preflight.rs`, and the cases in which two of them fit.

use super::*;
use crate::Deployment;
use crate::engine::failover_state::era_cache::SlotRole;
use crate::engine::failover_state::lease_watch::LeaseWatch;
use crate::engine::failover_state::protection::{Protection, ServerKind};
use crate::engine::server_facts::{RecordState, ServerFacts, Uptime};
use crate::engine::shared_reply::SharedReply;
use crate::engine::test_env::TestConnection;
use crate::machine::exchange::Tries;
use crate::protocol::failover::{Lineage, PauseKind};
use crate::protocol::{Command, Fault, LockKeys};
use FirstStep::{CheckEra, CheckNode, CompleteSlotMap, RefreshSlotMap, Young};
use ServerKind::{Cluster, Replicated, Standalone, Voter};

const START: Instant = Instant(1_000_000_000);
const SECOND: Duration = Duration::from_secs(1);
const CONNECTION: ConnectionId = ConnectionId(1);
/// The home slot of the cluster node. The lock is in another.
const HOME: u16 = 7;
const NOTHING: FirstStep = FirstStep::Request;

/// What a row says about its server and its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Given {
    YoungServer,
    UnsettledRecord,
    Acknowledged,
    /// `check_era.lua` has reported a pause of so many seconds for the cluster node.
    NodeRead(u32),
    /// It has reported that for the lock's server or slot.
    Read(u32),
    /// It has reported no replication id for the cluster node.
    NodeWithoutId,
    /// A lock in the slot was granted, and its era record is unread.
    Granted,
    DayLater,
    PartialSlotMap,
    MovingSlot,
    UnreadableRecord,
    Optional,
    TestLock,
    NeedsHistory,
    LacksVote,
}
use Given::*;

#[derive(Clone, Copy, Debug)]
enum Call {
    Acquire,
    Renew,
    Release,
    Inspect,
}
use Call::*;

struct Attempt {
    given: &'static [Given],
    request: Request,
    eras: EraTracker,
    tries: Tries,
}

fn report(left_s: u32) -> EraReport {
    EraReport {
        first_keys_left: None,
        history: "a1".to_owned(),
        left: SECOND * left_s,
        longest: DEFAULT_LONGEST_LEASE,
        since: "1".to_owned(),
        kind: PauseKind::LostGrants,
        lineage: Lineage::default(),
    }
}

fn restore(left_s: u32) -> FirstStep {
    FirstStep::Restore(Arc::new(report(left_s)))
}

fn tracker(kind: ServerKind, given: &[Given], keys: &LockKeys) -> EraTracker {
    let acknowledged_by = given.contains(&Acknowledged).then_some(1);
    let protection = Protection::of(kind, Deployment { acknowledged_by, ..Deployment::default() });
    let leases = Arc::new(LeaseWatch::new(Arc::default()));
    let eras = EraTracker::new(protection, Arc::default(), leases);
    let mut facts = ServerFacts { read: START, ..ServerFacts::default() };
    if given.contains(&YoungServer) {
        facts.uptime = Uptime::Known(Duration::ZERO);
    }
    if given.contains(&UnsettledRecord) {
        facts.record = RecordState::Unsettled;
    }
    let connection = TestConnection::new(CONNECTION, facts);
    eras.on_handshake(&connection, START, false);
    for fact in given {
        let (slot, role, left_s) = match *fact {
            NodeRead(left_s) => (HOME, SlotRole::Home, left_s),
            Read(left_s) if kind == Cluster => (eras.slot(keys), SlotRole::Locks, left_s),
            Read(left_s) => (eras.slot(keys), SlotRole::Home, left_s),
            NodeWithoutId => (HOME, SlotRole::Home, 0),
            Granted => {
                eras.cache.on_grant(Lane::Callers, CONNECTION, eras.slot(keys), START);
                continue;
            }
            _ => continue,
        };
        let mut report = report(left_s);
        if *fact == NodeWithoutId {
            report.history.clear();
        }
        let era = Era::new(Some(report), START, START);
        eras.learn(Lane::Callers, &connection, slot, role, era);
    }
    eras
}

fn step(kind: ServerKind, call: Call, given: &'static [Given]) -> FirstStep {
    let keys = Arc::new(LockKeys::of(b"key").unwrap());
    let command = match call {
        Acquire => Command::bare_acquire("token".into(), SECOND),
        Renew => Command::Renew { token: "token".into(), expiry: SECOND },
        Release => Command::release_by_token("token".into()),
        Inspect => Command::INSPECT_HOLDERS,
    };
    let own = RequestState {
        has_holder: matches!(call, Renew | Release),
        needs_history: given.contains(&NeedsHistory),
        lacks_vote: given.contains(&LacksVote),
        has_looked: false,
    };
    let eras = tracker(kind, given, &keys);
    let request = Request { keys, command };
    first_step(&Attempt { given, request, eras, tries: Tries::default() }, CONNECTION, own)
}

#[track_caller]
fn check<const N: usize>(rows: [(ServerKind, Call, &'static [Given], FirstStep); N]) {
    for (kind, call, given, expected) in rows {
        assert_eq!(step(kind, call, given), expected, "{kind:?} {call:?} {given:?}");
    }
}

#[test]
fn young_server_comes_first() {
    check([
        (Standalone, Acquire, &[YoungServer], Young(YoungStep::Look)),
        (Standalone, Inspect, &[YoungServer], Young(YoungStep::Look)),
        (Standalone, Renew, &[YoungServer], NOTHING),
        (Standalone, Acquire, &[YoungServer, Optional], NOTHING),
        (Standalone, Acquire, &[YoungServer, TestLock], NOTHING),
        (Cluster, Acquire, &[YoungServer, MovingSlot], Young(YoungStep::CheckEra)),
        (Cluster, Acquire, &[YoungServer, PartialSlotMap], CompleteSlotMap),
    ]);
}

#[test]
fn first_acquire_on_a_connection_asks_the_cluster_node() {
    check([
        (Cluster, Acquire, &[], CheckNode(HOME)),
        (Cluster, Acquire, &[MovingSlot], CheckNode(HOME)),
        (Cluster, Acquire, &[PartialSlotMap], CompleteSlotMap),
        (Cluster, Acquire, &[NodeRead(0)], NOTHING),
        (Cluster, Inspect, &[], NOTHING),
    ]);
}

#[test]
fn moving_slot_comes_before_the_era_record() {
    check([
        (Cluster, Acquire, &[NodeRead(0), MovingSlot, NeedsHistory], RefreshSlotMap),
        (Cluster, Acquire, &[MovingSlot, UnreadableRecord], RefreshSlotMap),
    ]);
}

#[test]
fn request_without_a_gate_is_sent_at_once() {
    check([
        (Standalone, Acquire, &[], NOTHING),
        (Standalone, Renew, &[NeedsHistory], NOTHING),
        (Replicated, Acquire, &[UnreadableRecord, NeedsHistory], NOTHING),
    ]);
}

#[test]
fn missing_or_doubtful_reading_is_renewed() {
    check([
        (Standalone, Acquire, &[UnsettledRecord], CheckEra),
        (Voter, Acquire, &[], CheckEra),
        (Replicated, Acquire, &[], CheckEra),
        (Replicated, Release, &[], CheckEra),
        (Replicated, Inspect, &[], NOTHING),
        (Replicated, Acquire, &[Read(0)], NOTHING),
        (Replicated, Acquire, &[Read(0), DayLater], CheckEra),
        (Replicated, Release, &[Read(0), DayLater], NOTHING),
        (Cluster, Acquire, &[NodeRead(5)], CheckEra),
        (Cluster, Renew, &[PartialSlotMap], CompleteSlotMap),
    ]);
}

#[test]
fn acknowledged_slot_takes_the_id_of_a_node_that_does_not_pause() {
    check([
        (Cluster, Acquire, &[Acknowledged], CheckNode(HOME)),
        (Cluster, Acquire, &[Acknowledged, NodeRead(0)], NOTHING),
        (Cluster, Acquire, &[Acknowledged, NodeRead(0), Granted], NOTHING),
        (Cluster, Acquire, &[Acknowledged, NodeRead(5)], CheckEra),
        (Cluster, Acquire, &[Acknowledged, NodeRead(5), Granted], CheckEra),
        (Cluster, Acquire, &[Acknowledged, NodeRead(5), Read(0)], NOTHING),
        (Cluster, Acquire, &[Acknowledged, NodeWithoutId], CheckEra),
        (Cluster, Acquire, &[NodeWithoutId], NOTHING),
        (Cluster, Renew, &[Acknowledged, NodeRead(0)], CheckEra),
    ]);
}

#[test]
fn known_pause_or_missing_vote_leads_to_a_restore() {
    check([
        (Replicated, Renew, &[Read(5)], restore(5)),
        (Replicated, Release, &[Read(5)], restore(5)),
        (Cluster, Renew, &[NodeRead(0), Read(5)], restore(5)),
        (Voter, Renew, &[Read(0), LacksVote], restore(0)),
        (Voter, Renew, &[Read(0)], NOTHING),
        (Replicated, Renew, &[Read(5), NeedsHistory], CheckEra),
    ]);
}

impl RequestAttempt for Attempt {
    type Connection = TestConnection;

    fn request(&self) -> &Request {
        &self.request
    }
    fn lane(&self) -> Lane {
        Lane::Callers
    }
    fn sent(&self) -> Instant {
        if self.given.contains(&DayLater) { START + HISTORY_CHECK_INTERVAL } else { START }
    }
    fn tries(&self) -> &Tries {
        &self.tries
    }
    fn now(&self) -> Instant {
        self.sent()
    }
    fn address(&self) -> String {
        "server".to_owned()
    }
    fn client_name(&self) -> String {
        "client".to_owned()
    }
    fn eras(&self) -> Option<&EraTracker> {
        Some(&self.eras)
    }
    fn can_read_era(&self) -> bool {
        !self.given.contains(&UnreadableRecord)
    }
    fn has_fallen_back(&self) -> bool {
        false
    }
    fn uses_scripts(&self) -> bool {
        true
    }
    fn ignores_pauses(&self) -> bool {
        self.given.contains(&TestLock)
    }
    fn is_optional(&self) -> bool {
        self.given.contains(&Optional)
    }
    fn takes_in_moving_slot(&self) -> bool {
        self.given.contains(&MovingSlot)
    }
    fn ranked_slots(&self) -> impl Iterator<Item = u16> {
        self.eras.protection.is_by_slot().then_some(HOME).into_iter()
    }
    fn lacks_slot_map(&self) -> bool {
        self.given.contains(&PartialSlotMap)
    }

    // `first_step` only decides, so it calls none of these.
    fn count_era_check(&mut self) {
        unreachable!()
    }
    fn load_slot_map(&mut self, _: &TestConnection) -> Option<Arc<SharedReply>> {
        unreachable!()
    }
    fn refresh_slot_map(&mut self, _: &TestConnection) -> Option<Arc<SharedReply>> {
        unreachable!()
    }
    fn wake_failover_tasks(&self) {
        unreachable!()
    }
    fn leave(&self, _: &str) {
        unreachable!()
    }
    fn degraded(&self, _: &str, _: Fault) {
        unreachable!()
    }
}
