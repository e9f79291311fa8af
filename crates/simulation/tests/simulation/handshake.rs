//! The handshake with replies that the simulated world never gives.

use redismutex_core::engine::handshake::{ExpectedRole, ServerIdentity, ServerQuery, User};
use redismutex_core::engine::{CallMode, ConnectOptions, Connection, Lane, Reply};
use redismutex_core::protocol::plain::RawCommand;
use redismutex_core::protocol::{Fault, FaultKind, Request, Script, Value};
use redismutex_core::{ConnectionId, Instant};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A promoted server without an era record, which answers `command` with `error`.
struct Refusing {
    command: &'static str,
    error: &'static str,
}

impl Refusing {
    fn reply(&self, words: &RawCommand) -> Result<Value, Fault> {
        let [id, former] = ["a", "b"].map(|digit| digit.repeat(40));
        match &*words[0] {
            name if name == self.command.as_bytes() => Err(Fault::of_server(self.error)),
            b"INFO" => Ok(Value::Bytes(
                format!("master_replid:{id}\r\nmaster_replid2:{former}\r\n").into(),
            )),
            // The user may run every command.
            b"EVAL" => Ok(Value::Int(1)),
            _ => Ok(Value::Nil),
        }
    }

    fn handshake(&self, role: &str) -> Result<ServerIdentity, Fault> {
        let options = ConnectOptions {
            lane: Lane::Callers,
            channels: Vec::new(),
            inbox: Arc::default(),
            takes_messages: false,
            is_repeated: false,
            dates_promotion: true,
            is_first: false,
            young_for: Duration::ZERO,
            reads_declarations: false,
            gate: redismutex_core::protocol::Gate::Off,
            release_probe: None,
            is_visit: false,
        };
        let query = ServerQuery::send(
            self,
            &options,
            User::Named,
            Some(role.into()),
            ExpectedRole::Primary,
        );
        match pin!(query.judge(self, &options)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => panic!("every reply is there"),
        }
    }
}

impl Connection for Refusing {
    fn send(&self, commands: &[RawCommand]) -> Vec<Reply> {
        commands.iter().map(|words| Reply::known(self.reply(words), Instant(0))).collect()
    }

    fn id(&self) -> ConnectionId {
        ConnectionId(1)
    }

    fn server(&self) -> Option<&str> {
        None
    }

    fn call(&self, _: Script, _: &Request, _: CallMode) -> Reply {
        unreachable!("the query makes no request")
    }

    fn subscribe(&self, _: &str) -> Reply {
        unreachable!("the query subscribes to nothing")
    }

    fn is_subscribed(&self, _: &str) -> bool {
        false
    }

    fn takes_messages(&self) -> bool {
        false
    }

    fn is_closed(&self) -> bool {
        false
    }

    fn close(&self, _: &str) {}

    fn last_reply(&self) -> Instant {
        Instant(0)
    }

    fn read_if_idle(&self) {}
}

/// Taken for a denial, BUSY would hide a writable replica or the time of a promotion for good.
#[test]
fn busy_probe_fails_the_handshake_and_a_denied_one_does_not() {
    for command in ["EVAL", "CONFIG", "CLIENT"] {
        let busy = Refusing { command, error: "BUSY Redis is busy running a script." };
        assert_eq!(&*busy.handshake("master").unwrap_err().code, "BUSY", "{command}");
        let denied = Refusing { command, error: "NOPERM this user has no permissions" };
        assert!(denied.handshake("master").is_ok(), "{command}");
    }
}

#[test]
fn sentinel_is_not_taken_for_a_primary() {
    let sentinel = Refusing { command: "GET", error: "ERR unknown command 'GET'" };
    let fault = sentinel.handshake("sentinel").unwrap_err();
    assert_eq!(fault.kind, FaultKind::Misconfigured);
    assert!(fault.message.contains("redis+sentinel://"), "{fault}");
}
