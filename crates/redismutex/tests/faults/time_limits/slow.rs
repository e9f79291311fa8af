//! Calls that must succeed: the server answers, but late or only on a new connection.

use super::{connected, each_row, mutex_at, try_acquire};
use crate::support::{AnyMutex, Bench, Kind, Mutex, RENEWED_LEASE, acquire_requests, ms};
use redismutex_testkit::proxy::{Action, Rule};
use redismutex_testkit::{Cluster, Relay, Sentinels, Server, random_key};
use std::time::Duration;

const ROUND_TRIP: Duration = ms(300);

/// Makes eight first tries on each API, each with a mutex of its own.
fn cold_tries_succeed(url: &str) {
    each_row(&[1, 2, 3, 4, 5, 6, 7, 8], |kind, _| {
        let mutex = Mutex::new(kind, url.to_owned());
        try_acquire(&mutex, &random_key()).unwrap().release().unwrap();
    });
}

#[cfg(feature = "tls-rustls")]
#[test]
fn cold_tries_succeed_over_a_slow_link_with_tls() {
    use redismutex_testkit::{Flavor, host_path, server::Port};
    // The other servers of the tests are built without TLS.
    let Some(_) = Flavor::Redis70.find_or_say("encrypted connections") else { return };
    let (folder, port) = (tempfile::tempdir().unwrap(), Port::reserve().unwrap());
    let (certificate, key) = (folder.path().join("cert.pem"), folder.path().join("key.pem"));
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, issued.cert.pem()).unwrap();
    std::fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    let _server = Server::builder()
        .flavor(Flavor::Redis70)
        .arg("tls-port", port.number().to_string())
        .arg("tls-auth-clients", "no")
        .arg("tls-cert-file", host_path(&certificate))
        .arg("tls-key-file", host_path(&key))
        .start();
    let relay = Relay::start(([127, 0, 0, 1], port.number()).into(), ROUND_TRIP);
    cold_tries_succeed(&format!(
        "rediss://{}?ssl_ca_certs={}",
        relay.address(),
        certificate.display()
    ));
}

#[test]
fn cold_tries_succeed_over_a_slow_link_with_sentinel() {
    let (primary, sentinel) = (Server::start(), Server::builder().sentinel().start());
    let to_primary = Relay::start(primary.address(), ROUND_TRIP);
    let port = to_primary.address().port().to_string();
    let monitor = ["SENTINEL", "MONITOR", Sentinels::SERVICE, "127.0.0.1", &port, "1"];
    assert!(!sentinel.admin().cmd(&monitor).is_error());
    let relay = Relay::start(sentinel.address(), ROUND_TRIP);
    cold_tries_succeed(&format!("redis+sentinel://{}/{}/0", relay.address(), Sentinels::SERVICE));
}

#[test]
fn cold_tries_succeed_over_a_slow_link_on_a_cluster() {
    let cluster = Cluster::start();
    let relays = relay_before_each(&cluster, ROUND_TRIP);
    cold_tries_succeed(&format!("redis+cluster://{}", relays[0].address()));
}

/// TCP's retransmissions turn a lost packet into such a delay.
#[test]
fn late_request_or_reply_fails_no_try() {
    let delays = [1100, 1800, 2500].map(ms);
    each_row(&[delays.map(Action::DelayRequest), delays.map(Action::DelayReply)].concat(), {
        |kind, &action| {
            let bench = Bench::new(kind);
            let mutex = connected(mutex_at(kind, bench.proxy.address(), ""));
            let rule = bench.proxy.rule(Rule::when(acquire_requests()).nth(1).then(action));
            let guard = try_acquire(&mutex, "k").unwrap();
            assert_eq!(rule.fired(), 1);
            assert_eq!(bench.admin.get("k").as_deref(), Some(guard.value()));
            guard.release().unwrap();
        }
    });
}

#[derive(Debug)]
enum Call {
    Try,
    Release,
    EndOfWith,
    Inspect,
}

/// Makes `call` just after `forget` has silenced the open connections.
fn succeeds_after(forget: impl Fn(), call: &Call, mutex: &Mutex) {
    let key = &random_key();
    match (call, &mutex.any) {
        (Call::EndOfWith, AnyMutex::Async(it)) => {
            mutex.executor.block_on(it.with(key, async || forget())).unwrap();
        }
        (Call::EndOfWith, AnyMutex::Blocking(it)) => it.with(key, |_| forget()).unwrap(),
        _ => {
            let guard = mutex.acquire(key).unwrap();
            forget();
            match call {
                Call::Try => try_acquire(mutex, &random_key()).unwrap().release().unwrap(),
                Call::Inspect => assert!(is_held(mutex, key)),
                _ => {}
            }
            guard.release().unwrap();
        }
    }
    assert!(!is_held(mutex, key));
}

fn is_held(mutex: &Mutex, key: &str) -> bool {
    mutex.executor.block_on(mutex.any.inspect(key)).holder.is_some()
}

#[test]
fn calls_succeed_after_a_nat_has_forgotten_the_connection() {
    let server = Server::start();
    each_row(&[Call::Try, Call::Release, Call::EndOfWith, Call::Inspect], |kind, call| {
        let nat = Relay::start(server.address(), Duration::ZERO);
        succeeds_after(|| nat.forget_flows(), call, &mutex_at(kind, nat.address(), ""));
    });
}

#[test]
fn calls_succeed_after_a_nat_has_forgotten_the_connections_to_a_cluster() {
    let cluster = Cluster::start();
    let nats = relay_before_each(&cluster, Duration::ZERO);
    // In turn, because the calls share the relays.
    for (kind, call) in [(Kind::Async, Call::EndOfWith), (Kind::Blocking, Call::Try)] {
        let mutex = Mutex::new(kind, format!("redis+cluster://{}", nats[0].address())).patient();
        succeeds_after(|| nats.iter().for_each(Relay::forget_flows), &call, &mutex);
    }
}

#[test]
fn holder_behind_a_forgetful_nat_keeps_its_lock_whatever_the_reply_timeout() {
    let server = Server::start();
    each_row(&["", "?reply_timeout=60"], |kind, query| {
        let nat = Relay::start(server.address(), Duration::ZERO);
        let mutex = mutex_at(kind, nat.address(), query).expiry(RENEWED_LEASE);
        let guard = mutex.acquire(&random_key()).unwrap();
        guard.await_renewal();
        nat.forget_flows();
        guard.await_renewal();
    });
}

fn relay_before_each(cluster: &Cluster, round_trip: Duration) -> Vec<Relay> {
    let nodes = cluster.servers();
    let relays: Vec<_> = nodes.iter().map(|it| Relay::start(it.address(), round_trip)).collect();
    Relay::announce(&relays, nodes);
    relays
}
