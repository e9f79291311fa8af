use super::*;
use crate::engine::connection::Connection;
use crate::engine::test_env::TestEnv;
use crate::engine::transport::route::Route;
use crate::protocol::Value;
use crate::sync::lock;
use std::future::Future as _;
use std::pin::pin;
use std::task::{Context, Waker};

/// Answers the last request: another has the lock, for a minute.
fn answer_busy(env: &TestEnv) {
    let busy = Value::List([1_000_000, 60_000, 0, 0].map(Value::Int).into());
    let request = lock(&env.last_connection().asked).pop().expect("it asks");
    request.fill(Ok(busy), env.now());
}

/// It relied on the connection that was lost, and slept for half a second.
#[test]
fn waiter_asks_the_new_primary_as_soon_as_it_is_known() {
    let (env, inbox) = (TestEnv::default(), Arc::default());
    env.set_time(Instant(5_000_000_000));
    let route = Route::server(env.clone(), Arc::clone(&inbox));
    let servers = Servers::new(env.clone(), Arc::clone(&inbox), || "process".into(), vec![route]);
    let servers = Arc::new(servers);
    let node = servers.only_node().unwrap().clone();
    let settings =
        Settings { wait: crate::Wait::at_most(Duration::from_secs(60)), ..Settings::default() };
    let keys = Arc::new(LockKeys::of(b"key").unwrap());
    let mut acquiring = pin!(acquire(servers, &settings, keys, "token".into()));
    let mut poll =
        || assert!(acquiring.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    poll();
    // It asks, subscribes, and asks for a place in the queue.
    for _ in 0..2 {
        answer_busy(&env);
        poll();
    }
    env.set_down(true);
    node.leave("the primary has died");
    inbox.closed(Some(env.last_connection().id()), env.now());
    for _ in 0..200 {
        env.set_time(env.now() + Duration::from_millis(10));
        poll();
    }
    assert_eq!(env.connections(), 1);
    env.set_down(false);
    node.replaced("the Sentinels name another primary", None);
    poll();
    assert_eq!(env.connections(), 2);
}
