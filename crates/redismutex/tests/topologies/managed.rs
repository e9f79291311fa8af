//! Managed servers and proxies that disable some commands.

use crate::{builder, ms};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{
    BEYOND_PATIENCE, Cluster, PATIENCE, Proxy, RENEWED_LEASE, RealProxy, Server, eventually,
    next_renewal,
};
use std::thread;
use std::time::Instant;

/// The lock is exclusive, is renewed, waited for and given back.
fn locks(mutex: &RedisMutex, key: &str) {
    let mut guard = mutex.acquire(key).unwrap();
    assert!(mutex.try_acquire(key).unwrap().is_none());
    eventually(next_renewal(|| guard.remaining()));
    guard.extend(BEYOND_PATIENCE).unwrap();
    let (waiting, name) = (mutex.clone(), key.to_owned());
    let waiter = thread::spawn(move || waiting.acquire(&name).unwrap().release());
    thread::sleep(ms(200));
    assert!(!waiter.is_finished(), "two holders");
    let released = Instant::now();
    guard.release().unwrap();
    waiter.join().unwrap().unwrap();
    assert!(released.elapsed() < PATIENCE / 2, "{:?}", released.elapsed());
    let value = mutex.acquire(key).unwrap().into_value();
    let adopted = mutex.adopt(key, &value).unwrap();
    assert!(mutex.adopt(key, &value).is_err(), "it was handed over already");
    adopted.release().unwrap();
    assert!(mutex.inspect(key).unwrap().holder.is_none());
}

fn connect(url: &str) -> RedisMutex {
    builder(&[url.to_owned()]).expiry(RENEWED_LEASE).delay(ms(100)).connect().unwrap()
}

#[test]
fn managed_user_of_one_server_and_of_a_cluster_locks() {
    let server = Server::start();
    locks(&connect(&server.url_as(Profile::Managed)), "key");
    let cluster = Cluster::start();
    let urls: Vec<_> = cluster.servers().iter().map(|it| it.url_as(Profile::Managed)).collect();
    let url = urls[0].replacen("redis://", "redis+cluster://", 1);
    locks(&connect(&url), "key");
    locks(&connect(&url), "another");
}

#[test]
fn servers_are_reached_over_ipv6() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return println!("left out: this machine has no IPv6");
    }
    let server = Server::builder().arg("bind", "127.0.0.1 ::1").start();
    locks(&connect(&format!("redis://[::1]:{}", server.port())), "key");
    // It names its servers by their addresses, also where it redirects.
    let cluster = Cluster::builder().arg("bind", "127.0.0.1 ::1");
    let cluster = cluster.arg("cluster-announce-ip", "::1").start();
    let mutex = connect(&cluster.bare_url());
    let slots = cluster.servers().iter().filter(|server| server.is_primary());
    slots.for_each(|server| locks(&mutex, &cluster.key_at(server)));
}

/// Built without Lua, and its commands were renamed: no queue, no fence, but a lock.
#[test]
fn server_without_scripts_or_resp3_locks() {
    for missing in [&["HELLO"][..], &["HELLO", "INFO", "ROLE"], &["HELLO", "PING"]] {
        let bare = missing.iter().fold(Server::builder(), |builder, it| builder.without(it));
        locks(&connect(&bare.start().url()), "key");
    }
    let valkey = redismutex_testkit::Flavor::Valkey91;
    if valkey.find_or_say("server_without_scripts").is_some() {
        let bare = Server::builder().flavor(valkey).without("EVAL").without("EVALSHA").start();
        locks(&connect(&bare.url()), "key");
    }
}

/// It repeats whole scripts on its replicas, and lets none write after it has read the clock.
#[test]
fn server_that_replicates_scripts_locks() {
    let old = redismutex_testkit::Flavor::Redis62;
    if old.find_or_say("server_that_replicates_scripts").is_some() {
        let server = Server::builder().flavor(old).arg("lua-replicate-commands", "no").start();
        locks(&connect(&server.url()), "key");
    }
}

#[test]
fn proxy_that_knows_no_hello_is_greeted_plainly() {
    let server = Server::start();
    for action in [Action::CloseBefore, Action::Refuse("NOAUTH Authentication required.")] {
        let proxy = Proxy::start(server.address());
        proxy.rule(Rule::when(Matcher::command("HELLO")).then(action));
        locks(&connect(&proxy.url()), "key");
    }
}

/// Neither takes messages or knows more than half of the commands.
#[test]
fn proxies_in_between_are_enough() {
    let server = Server::start();
    for proxy in [RealProxy::twemproxy(&server), RealProxy::envoy(&server)].into_iter().flatten() {
        locks(&connect(&proxy.url()), "key");
    }
}

#[test]
fn server_that_is_down_behind_twemproxy_is_an_outage() {
    let server = Server::start();
    let Some(proxy) = RealProxy::twemproxy(&server) else { return };
    let mutex = connect(&proxy.url()).with_block_time(PATIENCE);
    mutex.acquire("key").unwrap().release().unwrap();
    server.kill9();
    let error = mutex.try_acquire("key").unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    thread::scope(|scope| {
        let waiter = scope.spawn(|| mutex.acquire("key"));
        eventually(|| waiter.is_finished() || mutex.wait_trouble("key").is_some());
        server.restart();
        waiter.join().unwrap().unwrap().release().unwrap();
    });
}

#[test]
fn only_a_known_refusal_is_a_mistake_of_the_user() {
    let server = Server::start();
    server.admin().acl_setuser("app", &["on", ">secret", "~*", "&*", "+@all"]);
    for (command, reply, is_outage) in [
        ("EVALSHA", "ERR Connection timed out", true),
        ("EVALSHA", "no upstream host", true),
        ("EVALSHA", "upstream protocol error", true),
        ("EVALSHA", "ERR user_script:1: attempt to call a nil value", false),
        ("HELLO", "ERR Connection refused", true),
        ("SELECT", "ERR Connection refused", true),
        ("SELECT", "ERR DB index is out of range", false),
    ] {
        let proxy = Proxy::start(server.address());
        proxy.rule(Rule::when(Matcher::command(command)).then(Action::Refuse(reply)));
        proxy.rule(Rule::when(Matcher::command("EVAL")).then(Action::Refuse(reply)));
        let mutex = RedisMutex::builder(format!("redis://app:secret@{}/1", proxy.address()))
            .build()
            .unwrap();
        let error = mutex.with_limit(2).try_acquire("key").unwrap_err();
        assert_eq!(matches!(error, Error::Unavailable { .. }), is_outage, "{command}: {error:?}");
    }
}
