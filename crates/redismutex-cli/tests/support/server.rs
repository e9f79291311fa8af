//! Prepares and examines a server: locks, past runs, users, many keys, a failover pause.

use super::{CommandOutput, call, until};
use redismutex::Once;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::{Flavor, LONG_LEASE, PATIENCE, Server};
use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

/// A server that has just started.
pub(crate) fn young_server() -> Server {
    Server::builder().young().start()
}

/// `url` with another spelling of the loopback address, which a client takes for another host.
pub(crate) fn remote(url: &str) -> String {
    url.replace("127.0.0.1", "127.1")
}

/// A client of the library with this label, a long lease and long timeouts.
pub(crate) fn client(server: &Server, label: &str) -> RedisMutex {
    let builder = RedisMutex::builder(server.url()).expiry(LONG_LEASE).block_time(PATIENCE);
    builder.label(label).connect().unwrap()
}

/// A lock that `label` holds.
pub(crate) fn held(server: &Server, key: &str, label: &str) -> Guard {
    client(server, label).acquire(key).unwrap()
}

/// Adds enough unrelated keys that repeated scans are paced. One scan takes about 30 steps.
pub(crate) fn make_large(server: &Server) {
    fill(server, 60_000);
}

/// Adds `count` unrelated keys, in steps: one long script makes a starved server answer BUSY.
pub(crate) fn fill(server: &Server, count: usize) {
    let script = "for i = ARGV[1] + 1, ARGV[1] + 2000 do redis.call('SET', i, '') end";
    let admin = server.admin();
    for done in (0..count).step_by(2000) {
        admin.cmd(&["EVAL", script, "0", &done.to_string()]);
    }
}

/// A run of `once` by `label` that ended with this exit code.
pub(crate) fn ran_once(server: &Server, key: &str, label: &str, exit_code: u8) {
    // No test sees two periods: the next one begins in 2032.
    let period = Duration::from_secs(9 * 365 * 24 * 3600);
    match client(server, label).once(key, period).unwrap() {
        Once::Run(turn) => turn.finish(exit_code).unwrap(),
        done => panic!("it had its turn: {done:?}"),
    }
}

/// The only node of a cluster, which serves all slots.
pub(crate) fn one_shard(flavor: Flavor) -> Server {
    let node = Server::builder().flavor(flavor).arg("cluster-enabled", "yes");
    let node = node.arg("cluster-announce-ip", "127.0.0.1").start();
    node.admin().add_slots(0..16384);
    until("the node serves its slots", || !node.admin().cmd(&["DEL", "k"]).is_error());
    node
}

/// The URL for a user of the server with the password `pw`.
pub(crate) fn url_of(server: &Server, user: &str, rules: &[&str]) -> String {
    let rules = [&["reset", "on", ">pw"], rules].concat();
    server.admin().acl_setuser(user, &rules);
    server.url().replace("redis://", &format!("redis://{user}:pw@"))
}

/// Calls `check` while a client waits for `key`, which a plain SET holds without expiry.
pub(crate) fn behind_plain_key(server: &Server, key: &str, check: impl FnOnce()) {
    server.admin().cmd(&["SET", key, "token"]);
    let mutex = client(server, "waiter");
    thread::scope(|scope| {
        scope.spawn(|| drop(mutex.acquire(key).unwrap()));
        until("it waits", || mutex.inspect(key).unwrap().waiting == 1);
        check();
        server.admin().cmd(&["DEL", key]);
    });
}

/// Every key of the primaries among `servers`, with its value.
pub(crate) fn keyspace(servers: &[Server]) -> BTreeMap<(u16, String), Option<String>> {
    let mut keyspace = BTreeMap::new();
    for server in servers.iter().filter(|server| server.is_primary()) {
        let admin = server.admin();
        for key in admin.keys_matching("*") {
            let value = match admin.cmd(&["TYPE", &key]).text().as_deref() {
                Some("hash") => Some(format!("{:?}", admin.cmd(&["HGETALL", &key]))),
                _ => admin.get(&key),
            };
            keyspace.insert((server.port(), key), value);
        }
    }
    keyspace
}

/// Tries `key` until `mutex` has noticed that its server lost data, and has begun the pause.
#[track_caller]
pub(crate) fn until_paused(mutex: &RedisMutex, key: &str) {
    until("it pauses", || {
        let _ = mutex.try_acquire(key);
        mutex.inspect(key).is_ok_and(|seen| seen.settles.is_some())
    });
}

/// Stores an era record of another replication id, as a failover without a proof leaves it.
/// A single server then pauses from its start, so it must be young.
pub(crate) fn plant_foreign_era(server: &Server, key: &str) {
    let record = format!("{:040x} 1700000060001000 1700000000000000 60000 1", 1);
    server.admin().cmd(&["SET", key, &record, "PX", "3600000"]);
}

pub(crate) fn doctor_without_a_trace(url: &str, servers: &[Server]) -> CommandOutput {
    let before = keyspace(servers);
    let output = call(url, &["doctor"]);
    assert!(output.code <= 1 && keyspace(servers) == before, "{output:?}");
    output
}
