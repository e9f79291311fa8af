//! Single flight beside the last release: each client gets the other's result.

use crate::{KEY, ReleasedClient, current_client, wait_for_waiters};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::thread;

#[test]
fn a_current_waiter_gets_the_result_of_a_released_client() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "~flight:old");
    let current = current_client(&server);
    released.acquire(None).unwrap();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| current.get_or_compute(KEY, LONG_LEASE, || "computed twice"));
        wait_for_waiters(&current, 1);
        assert!(released.store("old result"));
        assert_eq!(waiter.join().unwrap().unwrap(), b"old result");
    });
    assert!(released.release());
}

#[test]
fn a_released_waiter_gets_the_result_of_a_current_client() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "~flight:old");
    let (current, mut subscriber) = (current_client(&server), None);
    let compute = || {
        subscriber = Some(released.enqueue(&server));
        assert!(!released.store("not the holder"));
        "new result"
    };
    current.get_or_compute(KEY, LONG_LEASE, compute).unwrap();

    // The hint without an id, a fence and a token tells all waiters to ask again in 1 ms.
    let (subscriber, hint) = (subscriber.unwrap(), format!("0 0 0 1 0 {KEY}"));
    while subscriber.read(PATIENCE).unwrap().parts()[2].text().unwrap() != hint {}
    assert_eq!(released.result(), "new result");
    let seen = current.inspect(KEY).unwrap();
    assert_eq!((seen.holder, seen.waiting), (None, 0));
}

#[test]
fn a_released_client_takes_an_overtaken_computation_for_no_result() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "~flight:old");
    let current = current_client(&server);
    let overtaken = || current.invalidate(KEY).map(|()| "overtaken");
    current.try_get_or_compute(KEY, LONG_LEASE, overtaken).unwrap();

    released.acquire(None).unwrap();
    assert!(released.store("old client's result") && released.release());
    let result = current.get_or_compute(KEY, LONG_LEASE, || "computed twice");
    assert_eq!(result.unwrap(), b"old client's result");
}

#[test]
fn a_released_client_invalidates_the_result_and_the_computation_of_a_current_one() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "~flight:old");
    let current = current_client(&server);
    current.get_or_compute(KEY, LONG_LEASE, || "stored").unwrap();
    released.invalidate();
    let overtaken = || {
        released.invalidate();
        "overtaken"
    };
    assert_eq!(current.get_or_compute(KEY, LONG_LEASE, overtaken).unwrap(), b"overtaken");
    assert_eq!(current.get_or_compute(KEY, LONG_LEASE, || "fresh").unwrap(), b"fresh");
    assert_eq!(released.result(), "fresh");
}

#[test]
fn a_current_client_invalidates_the_result_and_the_computation_of_a_released_one() {
    let server = Server::start();
    let [first, second] =
        ["~flight:first", "~flight:second"].map(|token| ReleasedClient::connect(&server, token));
    let current = current_client(&server);
    first.acquire(None).unwrap();
    assert!(first.store("stored") && first.release());
    current.invalidate(KEY).unwrap();

    second.acquire(None).unwrap();
    current.invalidate(KEY).unwrap();
    assert!(second.store("overtaken") && second.release());
    assert_eq!(current.get_or_compute(KEY, LONG_LEASE, || "fresh").unwrap(), b"fresh");
}
