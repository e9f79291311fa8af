//! A primary that becomes a replica with `replica-read-only no`: it accepts writes.

use redismutex_testkit::{LONG_LEASE, PATIENCE, RENEWED_LEASE, Server, eventually, next_renewal};

fn demote(server: &Server) {
    assert!(
        !server.admin().cmd(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]).is_error()
    );
}

#[test]
fn writable_replica_renews_and_extends_no_lease() {
    let server = Server::start();
    let connect = || crate::builder(server.url()).expiry(RENEWED_LEASE).connect().unwrap();
    let (renewed, mut extended) =
        (connect().acquire("a").unwrap(), connect().acquire("b").unwrap());
    // Past the first renewal, so that both connections are open.
    eventually(next_renewal(|| renewed.remaining()));
    server.admin().config_set("replica-read-only", "no");
    demote(&server);
    extended.extend(LONG_LEASE).unwrap_err();
    assert!(renewed.lost_within(PATIENCE));
}

#[test]
fn writable_replica_grants_no_lock() {
    let old = Server::builder().arg("replica-read-only", "no").start();
    let new = Server::replica_of(&old);
    let mutex = crate::builder(old.url()).connect().unwrap();
    mutex.acquire("k").unwrap().release().unwrap();
    old.failover_to(&new);
    let error = mutex.try_acquire("k").unwrap_err();
    assert!(error.to_string().contains("replica"), "{error}");
}
