//! After a reconnection, the client keeps to plain commands only while they are still the right
//! fallback.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::server::Profile;
use redismutex_testkit::{Flavor, LONG_LEASE, PATIENCE, Proxy, Server, eventually, patient};

/// Runs `test` with a mutex that has fallen back to plain commands.
fn with_fallback(test: impl FnOnce(&Server, &Proxy, &RedisMutex)) {
    if Flavor::Valkey91.find_or_say("without_scripts").is_none() {
        return;
    }
    let server = Server::builder().flavor(Flavor::Valkey91).start();
    let proxy = Proxy::start(server.address());
    let url = server.url_through(proxy.address(), Profile::NoScripts);
    let builder = RedisMutex::builder(patient(url)).expiry(LONG_LEASE).block_time(PATIENCE);
    let mutex = builder.connect().unwrap();
    let guard = mutex.acquire("first").unwrap();
    assert!(guard.fence().is_none());
    guard.release().unwrap();
    test(&server, &proxy, &mutex);
}

fn names(key: &str, words: &[Vec<u8>]) -> bool {
    words.iter().any(|word| word == key.as_bytes())
}

/// With many leases, the refused scripts would fill a slow link until all have expired.
#[test]
fn renewal_after_a_reconnection_sends_no_script() {
    with_fallback(|_, proxy, mutex| {
        let guard = mutex.acquire("k").unwrap();
        proxy.clear_log();
        proxy.close_all();
        eventually(|| proxy.requests_matching(&Matcher::command("SET")) > 0);
        guard.release().unwrap();
        let script = Matcher::test(|words| words[0].starts_with(b"EVAL") && names("k", words));
        assert_eq!(proxy.requests_matching(&script), 0);
    });
}

#[test]
fn scripts_that_are_allowed_later_are_used_after_a_reconnection() {
    with_fallback(|server, proxy, mutex| {
        server.admin().acl_setuser("scriptless", &["+@scripting"]);
        proxy.close_all();
        assert!(mutex.acquire("k").unwrap().fence().is_some());
    });
}

#[test]
fn no_lock_is_taken_after_a_reconnection_if_it_could_not_be_released() {
    with_fallback(|server, proxy, mutex| {
        server.admin().acl_setuser("scriptless", &["-delifeq"]);
        proxy.close_all();
        assert!(mutex.acquire("k").is_err());
        assert!(!server.admin().exists("k"));
    });
}
