//! The slot map and the `LeaseWatch` each lead to the other. These tests take both ways on one
//! thread, so that the check of the order of mutexes sees them whatever the timing.

use super::Cluster;
use crate::engine::env::Env as _;
use crate::engine::inbox::Inbox;
use crate::engine::lease::Lease;
use crate::engine::test_env::TestEnv;
use crate::engine::transport::node::Node;
use crate::engine::transport::route::Route;
use crate::machine::LeaseState;
use crate::protocol::{LockKeys, Value};
use crate::sync::lock;
use crate::{Deployment, Instant};
use std::sync::Arc;
use std::time::Duration;

fn route(inbox: &Arc<Inbox>) -> Route<TestEnv> {
    Route::Cluster(Cluster::new(vec![TestEnv::default()], inbox.clone(), Deployment::default()))
}

#[test]
fn former_primary_is_dropped_after_unlocking_the_slot_map() {
    let inbox = Arc::default();
    let Route::Cluster(cluster) = route(&inbox) else { panic!() };
    let former = Node::new(TestEnv::default(), inbox);
    let watched = Arc::downgrade(&former);
    lock(&cluster.state).nodes.insert("former".to_owned(), former);
    let primary = Value::List(vec![Value::Bytes(b"new".to_vec()), Value::Int(6379)]);
    let range = Value::List(vec![Value::Int(0), Value::Int(16383), primary]);
    cluster.learn(&cluster.node(0), &Value::List(vec![range]));
    assert_eq!(watched.strong_count(), 0);
}

#[test]
fn restart_check_finds_its_servers_after_unlocking_the_watch() {
    let inbox = Arc::default();
    let route = route(&inbox);
    let keys = Arc::new(LockKeys::of(b"key").unwrap());
    // The first node makes the watch.
    route.node(&keys);
    let leases = inbox.leases.get().unwrap();
    let now = Instant(1);
    let length = Duration::from_secs(60);
    let state = LeaseState::new(now + length, length, None);
    let lease = Arc::new(Lease::new(keys, "token".into(), "".into(), None, state));
    leases.on_grant(&lease, None, now);
    let checks = leases.longest_running(now, |keys| route.node(keys).env().address());
    assert_eq!(checks.len(), 1);
}
