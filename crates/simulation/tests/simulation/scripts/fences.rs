//! The fence that a quorum's holder carries in its release or extension.

use super::{Bench, By, SECOND, START, locks_in_every_state, value};
use redismutex_core::Fence;
use redismutex_core::protocol::{Batch, Command, Gate, Push, Request, Script, Value};
use redismutex_testkit::released_script;
use std::time::Duration;

const AHEAD: u64 = START + 5 * SECOND;

fn release(token: &str, fence: u64, cuts_record: bool) -> Command {
    let (token, fence) = (token.into(), Some(Fence(fence)));
    Command::Release { token, entry: None, first_entry: None, cuts_record, fence }
}

fn held() -> Bench {
    let mut bench = Bench::new();
    bench.asks("holder", By::Polls, 0);
    bench
}

#[test]
fn only_the_holder_raises_the_record_and_only_its_number() {
    let cases = [("holder", AHEAD, AHEAD), ("holder", START - 1, START), ("former", AHEAD, START)];
    for (token, carried, expected) in cases {
        let (expiry, fence) = (Duration::from_secs(1), Some(Fence(carried)));
        let extend = Command::Extend { token: token.into(), expiry, seen_end: None, fence };
        for command in [release(token, carried, false), extend] {
            let mut bench = held();
            let (_, until) = bench.machine.peek(bench.keys.grant()).unwrap();
            assert_eq!(bench.run(command), Value::Int((token == "holder").into()));
            let record = format!("{expected} 6 holder").into_bytes();
            assert_eq!(bench.machine.peek(bench.keys.grant()), Some((record, until)));
        }
    }
}

#[test]
fn record_is_raised_before_a_hand_off() {
    let mut bench = held();
    bench.machine.subscribe(b"p1");
    bench.asks("next", By::Channel("p1"), 0);
    bench.run(release("holder", AHEAD, false));
    let push = Push::parse(&bench.machine.published()[0].message).unwrap();
    assert_eq!(push.fence, Fence(AHEAD + 1));
}

#[test]
fn release_goes_on_if_the_record_cannot_be_raised() {
    for refused in [&["SET"], &["PTTL"], &["PEXPIRE"]] {
        let mut bench = held();
        bench.machine.refuse(Some((refused, "NOPERM")));
        assert_eq!(bench.run(release("holder", AHEAD, false)), Value::Int(1));
        assert_eq!(bench.machine.peek(b"key"), None);
    }
}

#[test]
fn released_scripts_go_on_from_a_raised_record() {
    let mut bench = held();
    bench.run(release("holder", AHEAD, false));
    let script = bench.machine.load(&released_script("acquire.lua", false));
    let keys = [b"key", bench.keys.queue(), bench.keys.seen(), bench.keys.grant()];
    let args = ["old", "1000", " 3 old", "9000"].map(Vec::from);
    let reply = bench.machine.run(script, &keys.map(Vec::from), &args);
    assert_eq!(reply.int(), Some(AHEAD as i64 + 1));
}

#[test]
fn batch_raises_each_record_as_its_release_does() {
    for cuts_record in [false, true] {
        let [(mut alone, locks), (mut together, _)] = [(); 2].map(|()| locks_in_every_state());
        let (mut batch, mut expected) = (Batch::default(), Vec::new());
        for (keys, fence) in locks.iter().zip(AHEAD..) {
            let command = release("holder", fence, cuts_record);
            alone.keys = keys.clone();
            expected.push(Ok(alone.run(command.clone())));
            let request = Request { keys: keys.clone(), command };
            assert!(batch.add(Script::Release(Gate::Off), &request));
            assert!(!batch.add(Script::Release(Gate::Off), &request.with_fence(None)));
        }
        let script = together.machine.load(batch.script().source());
        let keys: Vec<_> = batch.keys().into_iter().map(<[u8]>::to_vec).collect();
        let reply = Ok(value(together.machine.run(script, &keys, &batch.args())));
        assert_eq!(Batch::replies(&reply).take(locks.len()).collect::<Vec<_>>(), expected);
        for keys in &locks {
            assert_eq!(together.machine.peek(keys.grant()), alone.machine.peek(keys.grant()));
        }
    }
}

/// Makes a script raise at a write to a key that it has not declared, as a strict Kvrocks does.
const STRICT_KEYS: &str = "
local real, declared = redis, {}
for _, key in ipairs(KEYS) do declared[key] = true end
local writes = { SET = true, DEL = true, PEXPIRE = true, ZADD = true, ZREM = true, ZPOPMIN = true }
local function strict(run)
  return function(name, ...)
    if writes[name] and not declared[...] then error('ERR undeclared key') end
    return run(name, ...)
  end
end
local redis = setmetatable({}, { __index = real })
redis.call, redis.pcall = strict(real.call), strict(real.pcall)
";

#[test]
fn batch_leaves_a_hand_off_untouched_if_the_server_refuses_undeclared_keys() {
    let mut bench = held();
    bench.machine.subscribe(b"p1");
    bench.asks("next", By::Channel("p1"), 0);
    let request = Request { keys: bench.keys.clone(), command: release("holder", AHEAD, false) };
    // With a fence, the batch would declare the grant key.
    let request = request.with_fence(None);
    let mut batch = Batch::default();
    assert!(batch.add(Script::Release(Gate::Off), &request));
    let script = bench.machine.load(&format!("{STRICT_KEYS}{}", batch.script().source()));
    let keys: Vec<_> = batch.keys().into_iter().map(<[u8]>::to_vec).collect();
    let reply = Ok(value(bench.machine.run(script, &keys, &batch.args())));
    assert!(reply.as_ref().is_ok_and(|it| it.list().is_some()), "{reply:?}");
    assert_eq!(Batch::replies(&reply).next(), Some(Ok(Value::Nil)));
    assert_eq!(bench.run(request.command), Value::Int(1));
    assert_eq!(bench.machine.peek(b"key").unwrap().0, b"next");
}
