use super::*;
use crate::engine::test_env::TestEnv;
use crate::protocol::LockKeys;
use std::future::Future as _;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// An extension whose renewed lease was shorter than the limit went on forever over a dead
/// connection.
#[test]
fn short_limits_add_up_on_a_silent_connection() {
    let (env, start) = (TestEnv::default(), Instant(5_000_000_000));
    env.set_time(start);
    let node = Node::new(env.clone(), Arc::default());
    let connecting = pin!(node.connection(Lane::Callers));
    let Poll::Ready(Ok(connection)) = connecting.poll(&mut Context::from_waker(Waker::noop()))
    else {
        panic!("it connects at once")
    };
    for (sent_ms, given_up_ms, is_closed) in [(0, 400, false), (450, 850, false), (900, 1300, true)]
    {
        env.set_time(start + Duration::from_millis(given_up_ms));
        node.suspect(&connection, start + Duration::from_millis(sent_ms), Duration::MAX);
        assert_eq!(connection.is_closed(), is_closed, "after {given_up_ms} ms");
    }
}

/// Both lanes waited for the same instant, and connected together: 9 connections a second to a
/// server in trouble.
#[test]
fn server_that_closes_every_connection_is_left_in_peace() {
    let env = TestEnv::default();
    let node = Node::new(env.clone(), Arc::default());
    for ms in 0..2_000 {
        env.set_time(Instant(5_000_000_000) + Duration::from_millis(ms));
        for lane in [Lane::Callers, Lane::Background] {
            let mut connecting = node.connection(lane);
            let polled = Pin::new(&mut connecting).poll(&mut Context::from_waker(Waker::noop()));
            if let Poll::Ready(Ok(connection)) = polled {
                connection.close("at once");
            }
            // Somebody else waits already, so the attempt goes on.
            std::mem::forget(connecting);
        }
    }
    let count = env.connections();
    assert!((4..=10).contains(&count), "{count} connections in two seconds");
}

/// Callers with a deadline of one second ask for a replacement just as they are cancelled.
#[test]
fn dropped_attempts_to_connect_delay_no_later_one() {
    let (env, start) = (TestEnv::default(), Instant(5_000_000_000));
    env.set_time(start);
    let node = Node::new(env.clone(), Arc::default());
    let poll = |connecting: Connecting<TestEnv>| {
        pin!(connecting).poll(&mut Context::from_waker(Waker::noop()))
    };
    let Poll::Ready(Ok(silent)) = poll(node.connection(Lane::Callers)) else {
        panic!("it connects at once")
    };
    for _ in 0..40 {
        assert!(poll(node.replacement(Lane::Callers, silent.id())).is_pending());
    }
    env.set_time(start + Duration::from_secs(1));
    assert!(poll(node.connection(Lane::Background)).is_ready());
}

/// Both lanes shared one allowance: after some cuts in a row a caller waited for two seconds.
#[test]
fn caller_connects_soon_however_often_the_server_cuts() {
    let env = TestEnv::default();
    let node = Node::new(env.clone(), Arc::default());
    let mut missing_since = None;
    for ms in 0..20_000 {
        let now = Instant(5_000_000_000) + Duration::from_millis(ms);
        env.set_time(now);
        let cuts = ms % 550 == 0;
        for lane in [Lane::Callers, Lane::Background] {
            if cuts && let Some(connection) = node.current(lane) {
                connection.close("cut");
            }
            let mut connecting = node.connection(lane);
            let polled = Pin::new(&mut connecting).poll(&mut Context::from_waker(Waker::noop()));
            std::mem::forget(connecting);
            if lane == Lane::Callers {
                let since = *missing_since.get_or_insert(now);
                assert!(since.until(now) <= Duration::from_millis(500), "at {ms} ms");
                if polled.is_ready() {
                    missing_since = None;
                }
            }
        }
        node.request_succeeded();
    }
}

/// A healthy node whose peers were replaced is a stranger until each mutex has asked its seed. The
/// holders among many mutexes lost their locks while they queued to connect again.
#[test]
fn first_attempts_at_a_stranger_wait_for_no_other_mutex() {
    let down = Fault::not_sent("refused");
    for (fault, unpaced, in_first_second) in [(down.clone(), 1, 2), (down.of_stranger(), 8, 4)] {
        let env = TestEnv::default();
        env.fail_attempts_with(fault);
        let node = Node::new(env.clone(), Arc::default());
        for ms in 0..10_000 {
            env.set_time(Instant(5_000_000_000) + Duration::from_millis(ms));
            let connecting = pin!(node.connection(Lane::Background));
            drop(connecting.poll(&mut Context::from_waker(Waker::noop())));
            if ms == 999 {
                assert_eq!(env.attempts(), in_first_second);
            }
        }
        assert!((10..=24).contains(&env.attempts()), "each node still backs off");
        assert_eq!(env.attempts() - env.repeated_attempts(), unpaced);
    }
}

/// The next one took the connection for lost at each answer, and asked 1,500 times a second.
#[test]
fn waiter_is_reached_after_one_that_was_cancelled_while_it_subscribed() {
    let env = TestEnv::default();
    let node = Node::new(env.clone(), Arc::default());
    let (mut cx, channel) = (Context::from_waker(Waker::noop()), Arc::<str>::from("channel"));
    assert!(pin!(node.connection(Lane::Callers)).poll(&mut cx).is_ready());
    drop(env.last_connection().subscribe(&channel));
    let keys = LockKeys::of(b"key").unwrap();
    let next = pin!(node.subscribe(&keys.lock, channel.clone())).poll(&mut cx);
    assert!(matches!(next, Poll::Ready(Ok(Subscription::Stands(_)))));
    assert!(node.subscribed_channel(|| channel).is_some());
}
