//! The failover decision of `check_era.lua`: each row of the table in `docs/internals/protocol.md`.

mod generated;
mod lengths;

use super::{SECOND, START};
use redismutex_core::Fence;
use redismutex_core::protocol::LockKeys;
use redismutex_core::protocol::failover::{
    EraScope, Grant, ReplicaConfirmation, Vote, check_era, restore,
};
use redismutex_testkit::{LoadedScript, Replication, Reply, SimulatedServer};
use std::collections::BTreeSet;
use std::time::Duration;

const ERA: &str = "redismutex:{0}:era";
const LINEAGE: &str = "redismutex:{0}:lineage";
const LEASES: &str = "redismutex:{0}:leases";
const INHERITED: &str = "redismutex:{0}:inherited";
const THIS: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const PREVIOUS: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
const ANCESTOR: &str = "cccccccccccccccccccccccccccccccccccccccc";
const UNRELATED: &str = "dddddddddddddddddddddddddddddddddddddddd";
const RUN: &str = "e1";
const UNCONFIRMED: &str = "0";
const BEGUN: &str = "1";
const PRISTINE: &str = "2";

/// Lets a state add lines to a section of INFO, in the key of the section's name.
const MORE_INFO: &str = "
local function with_more(run)
  return function(command, ...)
    local reply = run(command, ...)
    return command == 'INFO' and reply .. (run('GET', ...) or '') or reply
  end
end
local call, pcall = with_more(redis.call), with_more(redis.pcall)
local redis = { call = call, pcall = pcall, error_reply = redis.error_reply }
";

/// A server, its keys, and the arguments of one call. The pause is 60 s long.
#[derive(Clone, Debug)]
struct State {
    replication: Replication,
    uptime: u64,
    keys: Vec<(&'static str, String)>,
    /// The fields of the hash of declared leases.
    leases: Vec<(&'static str, String)>,
    has_key: bool,
    args: Vec<String>,
}

fn ago(seconds: i64) -> String {
    START.wrapping_add_signed(-seconds * SECOND as i64).to_string()
}

fn era(history: &str, age: i64, state: &str) -> String {
    format!("{history} {} {} 60000 {state}", ago(age - 60), ago(age))
}

impl State {
    /// A server of `scope` that has run for 1000 s, without records, and a new client.
    fn of(scope: &str) -> Self {
        let replication = Replication { history: THIS.into(), ..Replication::default() };
        let args = ["60000", "", "-", "client", scope].map(String::from).into();
        Self {
            replication,
            uptime: 1000,
            keys: Vec::new(),
            leases: Vec::new(),
            has_key: true,
            args,
        }
    }

    /// A slot whose node has a pause in `state`, which began `age` seconds ago.
    fn slot(age: i64, state: &str) -> Self {
        Self::of("slot").more_args(&[THIS, &ago(age), state, "", ""])
    }

    fn more_args(mut self, args: &[&str]) -> Self {
        self.args.extend(args.iter().map(ToString::to_string));
        self
    }

    fn arg(mut self, number: usize, value: &str) -> Self {
        self.args[number - 1] = value.into();
        self
    }

    fn knew(self, history: &str) -> Self {
        self.arg(2, history)
    }

    fn followed(self, history: &str) -> Self {
        self.arg(3, history)
    }

    fn key(mut self, key: &'static str, value: impl Into<String>) -> Self {
        self.keys.push((key, value.into()));
        self
    }

    fn record(self, history: &str, age: i64, state: &str) -> Self {
        self.key(ERA, era(history, age, state))
    }

    fn promoted(mut self) -> Self {
        (self.replication.history_before, self.replication.has_backlog) = (PREVIOUS.into(), true);
        self.replication.received = Some(500);
        self
    }

    /// The reply, and every string afterwards with its expiry.
    fn run(&self, machine: &SimulatedServer, script: LoadedScript) -> (Reply, Vec<String>) {
        machine.renew();
        machine.set_time(START);
        machine.set_started(START - self.uptime * SECOND);
        machine.set_run_id(RUN);
        machine.set_replication(self.replication.clone());
        for (key, value) in &self.keys {
            drop(machine.command(&[b"SET", key.as_bytes(), value.as_bytes()]));
        }
        for (field, value) in &self.leases {
            let words = ["HSET", LEASES, field, value].map(str::as_bytes);
            drop(machine.command(&words));
        }
        let keys = Vec::from_iter(self.has_key.then(|| ERA.into()));
        let args: Vec<_> = self.args.iter().map(|arg| arg.clone().into_bytes()).collect();
        let reply = machine.run(script, &keys, &args);
        let describe = |key: Vec<u8>| {
            let (value, expiry) = machine.peek(&key).unwrap();
            format!("{} = {} until {expiry:?}", key.escape_ascii(), value.escape_ascii())
        };
        let strings = machine.keys().into_iter().filter(|key| key != LEASES.as_bytes());
        let mut records: Vec<_> = strings.map(describe).collect();
        // `inherited` counts only while it names the start of the pause in the era record.
        let since = reply.parts()[3].text().unwrap();
        let inherited = format!("{INHERITED} = {THIS} {since} ");
        records.retain(|it| !it.starts_with(INHERITED) || it.starts_with(&inherited));
        records.sort();
        (reply, records)
    }
}

fn current_source() -> String {
    let command =
        check_era(b"", Duration::ZERO, "", ReplicaConfirmation::NotNeeded, EraScope::Server);
    MORE_INFO.to_owned() + std::str::from_utf8(&command[1]).unwrap()
}

/// The row, a state, and the age and state of the pause that it must lead to.
fn rows() -> Vec<(u32, State, i64, &'static str)> {
    let (single, service) = (|| State::of("server"), || State::of("service"));
    let lineage = |history| format!("{history} {RUN} - - - - - - - ");
    let inherited = format!("{THIS} {} {} {BEGUN}", ago(5), ago(900));
    let proved = State::slot(800, BEGUN).arg(10, &ago(5)).record(THIS, 5, BEGUN);
    let dated = || service().promoted().more_args(&[THIS, "100000"]);
    let successor = |age| format!("{THIS} {RUN} {PREVIOUS} - f2 {} {BEGUN} - - ", ago(age));
    let confirmed = || dated().record(THIS, 1, UNCONFIRMED).followed(THIS);
    let mut from_dump = single().promoted().key("commandstats", "cmdstat_info:calls=3");
    from_dump.replication.received = Some(0);
    let mark = |replicas| format!("!{}={replicas};", ago(90));
    let strict = |state: State, linked_ms| {
        state.record(THIS, 90, BEGUN).followed("").more_args(&[&format!("replicas=2,{linked_ms}")])
    };
    let marked = |by| service().key(LINEAGE, format!("{THIS} {RUN} {} - - - - - - ", mark(by)));
    vec![
        (1, service().record(THIS, 10, BEGUN).knew(UNRELATED), 10, BEGUN),
        (1, single().record(THIS, 70, PRISTINE).knew(UNRELATED), 70, PRISTINE),
        (1, service().record(THIS, -10, BEGUN), 0, BEGUN),
        (1, proved.key(INHERITED, inherited), 800, BEGUN),
        (1, strict(marked(2), 0), 90, BEGUN),
        (1, strict(service(), 0), 90, BEGUN),
        (2, State::slot(5, BEGUN).record(THIS, 10, PRISTINE), 5, BEGUN),
        (3, service().record(THIS, 90, UNCONFIRMED).followed(PREVIOUS), 90, UNCONFIRMED),
        (4, service().record(THIS, 90, UNCONFIRMED).followed(THIS), 0, BEGUN),
        (4, confirmed().key(LINEAGE, successor(500)), 100, BEGUN),
        (4, confirmed().key(LINEAGE, successor(20)), 20, BEGUN),
        (4, confirmed(), 0, BEGUN),
        (5, service().record(THIS, 10, PRISTINE).followed(""), 10, UNCONFIRMED),
        (6, single().record(THIS, 10, PRISTINE).knew(UNRELATED), 0, BEGUN),
        (7, service().record(PREVIOUS, 90, BEGUN).key(LINEAGE, lineage(PREVIOUS)), 90, BEGUN),
        (7, single().record(PREVIOUS, 90, PRISTINE).key(LINEAGE, lineage(PREVIOUS)), 90, PRISTINE),
        (8, State::slot(5, BEGUN), 5, BEGUN),
        (9, State::slot(50, BEGUN).promoted().record(PREVIOUS, 20, BEGUN), 20, BEGUN),
        (9, State::slot(5, BEGUN).promoted().record(PREVIOUS, 20, BEGUN), 5, BEGUN),
        (10, State::slot(500, BEGUN).record(UNRELATED, 130, BEGUN), 500, BEGUN),
        (10, State::slot(500, PRISTINE).record(UNRELATED, 10, PRISTINE), 999, BEGUN),
        (11, service().followed(""), 0, UNCONFIRMED),
        (12, service(), 0, PRISTINE),
        (13, single().knew(UNRELATED), 999, BEGUN),
        (13, single().record(UNRELATED, 20, BEGUN), 20, BEGUN),
        (14, dated().record(PREVIOUS, 500, BEGUN), 100, BEGUN),
        (14, dated().record(PREVIOUS, 20, BEGUN), 20, BEGUN),
        (15, dated(), 0, BEGUN),
        (15, dated().record(ANCESTOR, 500, BEGUN), 0, BEGUN),
        (15, dated().record(PREVIOUS, 500, UNCONFIRMED), 0, BEGUN),
        (15, dated().record(PREVIOUS, 500, BEGUN).arg(6, UNRELATED), 0, BEGUN),
        (15, service().knew(UNRELATED), 0, BEGUN),
        (15, single().promoted(), 0, BEGUN),
        (15, single().knew(THIS), 0, BEGUN),
        (15, State::slot(500, BEGUN).record(UNRELATED, 110, BEGUN), 0, BEGUN),
        (15, from_dump, 0, BEGUN),
        (16, strict(State::slot(90, UNCONFIRMED).arg(9, &mark(0)), 0), 90, UNCONFIRMED),
        (16, strict(State::slot(5, BEGUN).arg(9, &mark(0)), 0), 5, BEGUN),
        (17, strict(marked(1), 0), 90, UNCONFIRMED),
        (18, strict(marked(1), 20_000).followed(THIS), 20, BEGUN),
        (18, strict(marked(0), 500_000).followed(THIS), 90, BEGUN),
    ]
}

#[test]
fn each_row_of_the_table_holds() {
    let mut machine = SimulatedServer::new();
    let script = machine.load(&current_source());
    for (row, state, age, pause) in rows() {
        let (reply, _) = state.run(&machine, script);
        let decided = [3, 4].map(|at| reply.parts()[at].text().unwrap());
        assert_eq!(decided, [ago(age), pause.into()], "row {row}: {state:#?}");
    }
    let page = include_str!("../../../../../docs/internals/protocol.md");
    let number = |line: &str| line.strip_prefix("| ")?.split(' ').next()?.parse().ok();
    let listed: BTreeSet<u32> = page.lines().filter_map(number).collect();
    let tested = rows().into_iter().map(|row| row.0);
    assert_eq!(listed, tested.chain(lengths::rows().into_iter().map(|row| row.0)).collect());
}

/// Why a client that finds a promotion old stores no era record: if the address is switched to
/// that server later, the record would hide the switch from the clients of the former server.
#[test]
fn record_of_an_old_promotion_would_hide_a_later_switch() {
    let mut machine = SimulatedServer::new();
    let script = machine.load(&current_source());
    let pause = |state: State| state.run(&machine, script).0.parts()[1].int().unwrap();
    let returning = || State::of("server").promoted().knew(PREVIOUS);
    assert!(pause(returning()) > 0);
    assert_eq!(pause(returning().record(THIS, 900, PRISTINE)), 0);
    assert_eq!(pause(returning().record(THIS, 900, BEGUN)), 0);
}

/// A restore takes the place of a renewal, which a replica must not confirm.
#[test]
fn writable_replica_restores_no_lock() {
    let keys = LockKeys::of(b"key").unwrap();
    let grant = Grant { is_bare: false, keys: &keys, token: "token", label: "", fence: Fence(1) };
    let command = restore(ERA.as_bytes(), grant, Duration::from_secs(9), THIS, Vote::Sole, true);
    let [_, source, count, rest @ ..] = &command[..] else { panic!("{command:?}") };
    let (keys, args) = rest.split_at(std::str::from_utf8(count).unwrap().parse().unwrap());
    for (role, is_refused) in [("role:master", false), ("role:slave", true)] {
        let mut machine = SimulatedServer::new();
        let script = machine.load(&(MORE_INFO.to_owned() + std::str::from_utf8(source).unwrap()));
        machine.set_time(START);
        machine.set_replication(State::of("server").replication);
        for (key, value) in [("replication", role), (ERA, &era(THIS, 5, BEGUN))] {
            drop(machine.command(&[b"SET", key.as_bytes(), value.as_bytes()]));
        }
        let reply = machine.run(script, keys, args);
        assert_eq!(reply.is_error(), is_refused, "{reply:?}");
        assert_eq!(machine.peek(b"key").is_none(), is_refused);
    }
}
