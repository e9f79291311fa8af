//! The attempts to connect in an outage. The simulation checks that a search finds the owner.

use super::*;
use crate::Deployment;
use crate::engine::connection::Lane;
use crate::engine::test_env::TestEnv;
use crate::engine::transport::exchange::Exchange;
use crate::protocol::{LockKeys, Request, Value};
use std::pin::Pin;
use std::task::Waker;

const NODES: u16 = 100;
const BUSY_SECONDS: usize = 10;
const IDLE_SECONDS: usize = 4;

/// A cluster in which node `n` owns slot `n`. Its seeds are as many, and have other addresses.
fn large_cluster(env: &TestEnv) -> Route<TestEnv> {
    let seeds = (0..NODES).map(|port| env.at(&format!("seed:{port}"))).collect();
    let cluster = Cluster::new(seeds, Arc::default(), Deployment::default());
    cluster.learn(&cluster.nodes()[0], &slot_map());
    Route::Cluster(cluster)
}

fn slot_map() -> Value {
    let range = |slot: u16| {
        let number = Value::Int(slot.into());
        let primary = Value::List(vec![Value::Bytes(b"node".to_vec()), number.clone()]);
        Value::List(vec![number.clone(), number, primary])
    };
    Value::List((0..NODES).map(range).collect())
}

/// The attempts in each second while all nodes refuse. The `callers` use the first `shards`, retry
/// at once, and stop after [`BUSY_SECONDS`].
fn attempts_per_second(callers: u16, shards: u16) -> Vec<u64> {
    let env = TestEnv::default();
    env.set_time(Instant(5_000_000_000));
    env.set_down(true);
    let route = large_cluster(&env);
    let mut search = OwnerSearch::of(&route).unwrap();
    let call = |caller: u16| {
        let request = Request::probe(Arc::new(LockKeys::unused_in(caller % shards)));
        Exchange::new(&route, Lane::Callers, request, env.now(), Instant::NEVER.into())
    };
    let mut calls: Vec<_> = (0..callers).map(call).collect();
    let mut cx = Context::from_waker(Waker::noop());
    let play = |second| {
        let before = env.attempts();
        if second == BUSY_SECONDS {
            calls.clear();
        }
        for _ in 0..8 {
            env.set_time(env.now() + Duration::from_millis(125));
            for (caller, exchange) in (0..).zip(&mut calls) {
                if Pin::new(&mut *exchange).poll(&mut cx).is_ready() {
                    *exchange = call(caller);
                }
            }
            search.poll(&mut cx);
        }
        env.attempts() - before
    };
    (0..BUSY_SECONDS + IDLE_SECONDS).map(play).collect()
}

#[test]
fn attempts_are_bounded_whatever_the_number_of_callers_and_end_with_them() {
    for (callers, shards) in [(1, 1), (1000, 1), (1000, NODES)] {
        let attempts = attempts_per_second(callers, shards);
        let at_owners = 2 * u64::from(shards);
        assert!(attempts.iter().all(|it| *it <= at_owners + 33), "{attempts:?}");
        // A node's back-off can put an attempt off into the next second.
        let lasting: u64 = attempts[BUSY_SECONDS - 2..BUSY_SECONDS].iter().sum();
        assert!((1..=2 * (at_owners + 8)).contains(&lasting), "{attempts:?}");
        assert!(
            attempts.iter().sum::<u64>() >= 2 * u64::from(NODES),
            "all are asked: {attempts:?}"
        );
        assert_eq!(attempts.last(), Some(&0), "{attempts:?}");
    }
}

#[test]
fn seed_that_has_given_the_slot_map_is_asked_again_without_a_wait() {
    let env = TestEnv::default();
    env.set_time(Instant(5_000_000_000));
    let cluster = Cluster::new(vec![env.clone()], Arc::default(), Deployment::default());
    let seed = cluster.nodes().remove(0);
    let mut cx = Context::from_waker(Waker::noop());
    assert!(Pin::new(&mut seed.connection(Lane::Callers)).poll(&mut cx).is_ready());
    cluster.learn(&seed, &slot_map());
    env.set_time(env.now() + Duration::from_secs(60));
    assert!(Pin::new(&mut seed.connection(Lane::Background)).poll(&mut cx).is_ready());
    assert_eq!(env.repeated_attempts(), 0);
}

#[test]
fn healthy_client_does_not_search() {
    assert_eq!(attempts_per_second(0, 1).iter().sum::<u64>(), 0);
}
