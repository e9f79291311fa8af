//! The commands that the blocking API sends, as the server counts them.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Server, eventually};

fn connect(url: &str) -> RedisMutex {
    RedisMutex::builder(url).expiry(LONG_LEASE).block_time(PATIENCE).connect().unwrap()
}

fn calls(admin: &Admin, command: &str) -> u64 {
    admin.calls(command).unwrap_or(0)
}

/// The script calls for acquiring `count` keys together, and for releasing them.
fn scripts_for_acquire_all(server: &Server, mutex: &RedisMutex, count: usize) -> u64 {
    let admin = server.admin();
    admin.cmd(&["CONFIG", "RESETSTAT"]);
    let guard = mutex.acquire_all((0..count).map(|number| number.to_string())).unwrap();
    assert!(admin.exists("0") && admin.exists(&(count - 1).to_string()));
    guard.release().unwrap();
    assert_eq!(admin.keys_matching("[0-9]*"), [""; 0]);
    calls(&admin, "eval") + calls(&admin, "evalsha")
}

#[test]
fn blocking_acquire_all_and_its_release_are_batched() {
    let server = Server::start();
    let unconnected = RedisMutex::builder(server.url()).expiry(LONG_LEASE).build().unwrap();
    for mutex in [connect(&server.url()), unconnected] {
        let scripts = scripts_for_acquire_all(&server, &mutex, 1000);
        assert!(scripts < 100, "{scripts}");
    }
}

#[test]
fn release_follows_a_ping_once_the_process_has_waited() {
    let server = Server::start();
    let (mutex, admin) = (connect(&server.url()), server.admin());
    let pings_of_release = |guard: redismutex::blocking::Guard| {
        let before = calls(&admin, "ping");
        guard.release().unwrap();
        calls(&admin, "ping") - before
    };
    assert_eq!(pings_of_release(mutex.acquire("key").unwrap()), 0);
    let held = connect(&server.url()).acquire("key").unwrap();
    let waiter = mutex.clone();
    let waiter = std::thread::spawn(move || waiter.acquire("key").unwrap());
    eventually(|| admin.exists("redismutex:{key}:queue"));
    held.release().unwrap();
    assert_eq!(pings_of_release(waiter.join().unwrap()), 1);
}

/// The calls of `SCRIPT EXISTS` and `SCRIPT LOAD` for a new connection and one lock.
fn script_commands(server: &Server, url: &str) -> [u64; 2] {
    let admin = server.admin();
    admin.cmd(&["CONFIG", "RESETSTAT"]);
    connect(url).acquire("key").unwrap().release().unwrap();
    ["script|exists", "script|load"].map(|command| calls(&admin, command))
}

#[test]
fn connection_loads_only_the_missing_scripts() {
    let server = Server::start();
    let (admin, as_app) = (server.admin(), server.url().replacen("://", "://app:any@", 1));
    admin.acl_setuser("app", &["on", "nopass", "~*", "&*", "+@all"]);
    for url in [server.url(), as_app] {
        admin.script_flush();
        admin.cmd(&["SCRIPT", "LOAD", redismutex_core::protocol::Script::Renew.source()]);
        assert_eq!(script_commands(&server, &url), [1, 2], "{url}");
        assert_eq!(script_commands(&server, &url), [1, 0], "{url}");
    }
}

#[test]
fn user_who_may_not_ask_for_scripts_loads_all() {
    let server = Server::start();
    let (admin, as_app) = (server.admin(), server.url().replacen("://", "://app:any@", 1));
    for user in ["app", "default"] {
        admin.acl_setuser(user, &["on", "nopass", "~*", "&*", "+@all", "-script|exists"]);
    }
    assert_eq!(script_commands(&server, &as_app), [0, 3]);
    assert_eq!(admin.cmd(&["ACL", "LOG"]).parts().len(), 0);
    assert_eq!(script_commands(&server, &server.url()), [0, 3]);
}

/// Beginning so many requests takes longer than the reply timeout.
#[test]
#[ignore = "keeps the threads busy that renew the other tests' leases: cargo xtask slow chaos"]
fn acquire_all_of_very_many_keys_does_not_time_out() {
    let server = Server::start();
    let scripts = scripts_for_acquire_all(&server, &connect(&server.url()), 100_000);
    assert!(scripts < 10_000, "{scripts}");
}
