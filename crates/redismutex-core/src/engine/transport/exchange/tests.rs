//! The writes of an `Exchange` after each reply, at a server without failover protection.

use super::Exchange;
use crate::Instant;
use crate::engine::connection::Lane;
use crate::engine::test_env::TestEnv;
use crate::engine::transport::route::Route;
use crate::protocol::{Command, Fault, LockKeys, Request, Value};
use crate::sync::lock;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

const LEASE: Duration = Duration::from_secs(10);
const NOSCRIPT: &str = "NOSCRIPT No matching script";
const NO_EVAL: &str = "NOPERM this user has no permissions to run the 'eval' command";
const NO_EVALSHA: &str = "NOPERM this user has no permissions to run the 'evalsha' command";

struct Server {
    env: TestEnv,
    route: Route<TestEnv>,
}

impl Server {
    fn new() -> Self {
        let env = TestEnv::default();
        env.set_time(Instant(5_000_000_000));
        Self { route: Route::server(env.clone(), Arc::default()), env }
    }

    fn begin(&self, command: Command) -> Exchange<TestEnv> {
        let request = Request { keys: Arc::new(LockKeys::of(b"key").unwrap()), command };
        Exchange::new(&self.route, Lane::Callers, request, Instant(0), Instant::NEVER.into())
    }

    /// The writes of `exchange` in one poll, or its response.
    fn poll(&self, exchange: &mut Exchange<TestEnv>) -> String {
        match Pin::new(exchange).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(response) => match response.reply {
                Ok(value) => format!("ends with {value:?}"),
                Err(fault) => format!("fails with {:?} {}", fault.kind, fault.code),
            },
            Poll::Pending => {
                std::mem::take(&mut *lock(&self.env.last_connection().written)).join(", ")
            }
        }
    }

    /// Answers all that has been written.
    fn reply(&self, reply: Result<Value, &str>) {
        let slots = std::mem::take(&mut *lock(&self.env.last_connection().asked));
        for slot in slots {
            slot.fill(reply.clone().map_err(Fault::of_server), Instant(0));
        }
    }

    /// The first write of `command`, and what follows each of `replies`.
    fn play(&self, command: Command, replies: &[Result<Value, &str>]) -> Vec<String> {
        let mut exchange = self.begin(command);
        let mut steps = vec![self.poll(&mut exchange)];
        for reply in replies {
            self.reply(reply.clone());
            steps.push(self.poll(&mut exchange));
        }
        steps
    }
}

fn acquire() -> Command {
    Command::bare_acquire("token".into(), LEASE)
}

#[test]
fn request_that_a_batch_has_skipped_is_sent_alone_once() {
    let steps = Server::new().play(acquire(), &[Ok(Value::Nil), Ok(Value::Nil)]);
    assert_eq!(steps, ["Acquire(Off) MayBatch", "Acquire(Off) ByDigest", "ends with Nil"]);
}

#[test]
fn missing_script_is_sent_in_full_each_time() {
    let steps = Server::new().play(acquire(), &[Err(NOSCRIPT), Err(NOSCRIPT), Ok(Value::Int(1))]);
    assert_eq!(
        steps,
        ["Acquire(Off) MayBatch", "Acquire(Off) InFull", "Acquire(Off) InFull", "ends with Int(1)"]
    );
}

#[test]
fn request_relies_on_the_upload_of_another_only_once() {
    let server = Server::new();
    let mut exchanges = [server.begin(acquire()), server.begin(acquire())];
    let mut steps = Vec::new();
    for _ in 0..3 {
        steps.extend(exchanges.iter_mut().map(|exchange| server.poll(exchange)));
        server.reply(Err(NOSCRIPT));
    }
    assert_eq!(
        steps,
        [
            "Acquire(Off) MayBatch",
            "Acquire(Off) MayBatch",
            "Acquire(Off) InFull",
            "Acquire(Off) ByDigest",
            "Acquire(Off) InFull",
            "Acquire(Off) InFull"
        ]
    );
}

#[test]
fn refused_digest_leads_to_the_source_and_then_to_the_next_dialect() {
    let steps = Server::new().play(acquire(), &[Err(NO_EVALSHA), Err(NO_EVALSHA)]);
    assert_eq!(steps, ["Acquire(Off) MayBatch", "Acquire(Off) InFull", "LockOnly InFull"]);
}

#[test]
fn plain_commands_take_a_lock_only_after_a_release_has_been_probed() {
    let unknown = Err("ERR unknown command 'DELIFEQ'");
    let steps =
        Server::new().play(acquire(), &[Err(NO_EVAL), Err(NO_EVAL), unknown, Ok(Value::Int(0))]);
    assert_eq!(
        steps,
        ["Acquire(Off) MayBatch", "LockOnly ByDigest", "DELIFEQ", "DELEX", "SET, SET, PTTL"]
    );
}

#[test]
fn last_dialect_fails_with_the_first_refusal() {
    let unknown = Err("ERR unknown command");
    let replies = [Err(NO_EVAL), Err(NO_EVAL), unknown.clone(), unknown];
    assert_eq!(
        Server::new().play(acquire(), &replies),
        [
            "Acquire(Off) MayBatch",
            "LockOnly ByDigest",
            "DELIFEQ",
            "DELEX",
            "fails with Denied NOPERM"
        ]
    );
}

#[test]
fn moving_slot_is_tried_once_with_the_lock_key_alone() {
    let moving = Err("TRYAGAIN Multiple keys request during rehashing of slot");
    let steps = Server::new().play(acquire(), &[moving.clone(), moving]);
    assert_eq!(
        steps,
        ["Acquire(Off) MayBatch", "LockOnly ByDigest", "fails with Refusing TRYAGAIN"]
    );
}

#[test]
fn expired_login_opens_one_new_connection() {
    let server = Server::new();
    let mut exchange = server.begin(acquire());
    server.poll(&mut exchange);
    server.reply(Err("NOAUTH Authentication required"));
    // The node does not replace a connection at once if that has never served a request.
    server.env.set_time(Instant(10_000_000_000));
    assert_eq!([server.poll(&mut exchange)], ["Acquire(Off) ByDigest"]);
    server.reply(Err("NOAUTH Authentication required"));
    assert_eq!([server.poll(&mut exchange)], ["fails with Denied NOAUTH"]);
    assert_eq!(server.env.connections(), 2);
}

#[test]
fn conditional_extension_is_sent_again_with_the_end_of_the_lease() {
    let extend =
        Command::Extend { token: "token".into(), expiry: LEASE, seen_end: Some(0), fence: None };
    let steps = Server::new().play(extend, &[Ok(Value::Int(1234)), Ok(Value::Int(1))]);
    assert_eq!(steps, ["Extend ByDigest", "Extend ByDigest", "ends with Int(1)"]);
}

#[test]
fn large_result_is_read_by_a_second_request() {
    let flight = Command::bare_acquire(crate::protocol::flight::token("token"), LEASE);
    let too_large = Value::List(vec![Value::Int(0), Value::Int(1 << 20)]);
    let steps = Server::new().play(flight, &[Ok(too_large), Ok(Value::Int(1))]);
    assert_eq!(
        steps,
        ["AcquireFlight(Off) MayBatch", "AcquireFlight(Off) ByDigest", "ends with Int(1)"]
    );
}

#[test]
fn outvoted_acquire_is_not_written_again() {
    let server = Server::new();
    for reply in [Ok(Value::Nil), Err(NOSCRIPT)] {
        let mut exchange = server.begin(acquire());
        server.poll(&mut exchange);
        exchange.outvoted();
        server.reply(reply);
        assert_eq!(server.poll(&mut exchange), "fails with NotSent ");
        assert!(lock(&server.env.last_connection().written).is_empty());
    }
}
