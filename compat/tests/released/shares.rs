//! Semaphores and read locks beside the mutexes and the shares of the last release.

use crate::{KEY, ReleasedClient, current_client, pushed_fence, wait_for_waiters};
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::Server;
use std::thread::{self, JoinHandle};

/// A client whose renewals are too rare to admit waiters during a test.
fn client(server: &Server) -> RedisMutex {
    current_client(server).with_renew(false)
}

/// Acquires on another thread, and returns once the acquisition is last in the queue.
fn enqueue(mutex: &RedisMutex) -> JoinHandle<Guard> {
    let (waiter, ahead) = (mutex.clone(), mutex.inspect(KEY).unwrap().waiting);
    let thread = thread::spawn(move || waiter.acquire(KEY).unwrap());
    wait_for_waiters(mutex, ahead + 1);
    thread
}

#[test]
fn released_clients_and_shares_exclude_each_other() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "old");
    for shares in [client(&server).shared(), client(&server).with_limit(3)] {
        let fence = released.acquire(None).unwrap();
        assert!(shares.try_acquire(KEY).unwrap().is_none());
        assert!(released.release());

        let first = shares.acquire(KEY).unwrap();
        assert!(first.fence().unwrap().0 > fence);
        assert_eq!(released.acquire(None), None, "beside a sole share");
        let second = shares.acquire(KEY).unwrap();
        assert_eq!(released.acquire(None), None, "beside two shares");
        assert!(!released.release());
        first.release().unwrap();
        assert_eq!(released.acquire(None), None, "beside the last share");
        second.release().unwrap();
    }
}

#[test]
fn a_released_writer_hands_over_to_all_waiting_readers_and_they_to_the_next_writer() {
    let server = Server::start();
    let [first, second] = ["first", "second"].map(|it| ReleasedClient::connect(&server, it));
    let mut fences = vec![first.acquire(None).unwrap()];
    let readers = [(); 3].map(|()| enqueue(&client(&server).shared()));
    let subscriber = second.enqueue(&server);
    let current = client(&server).shared();
    let late_reader = enqueue(&current);

    assert!(first.release());
    let readers = readers.map(|reader| reader.join().unwrap());
    let seen = current.inspect(KEY).unwrap();
    assert_eq!((seen.shares.unwrap().count, seen.waiting), (3, 2));
    let reader_fences = readers.each_ref().map(|reader| reader.fence().unwrap().0);
    assert!(reader_fences.iter().all(|fence| *fence > fences[0]), "{reader_fences:?}");
    fences.extend(reader_fences.iter().max());
    for reader in readers {
        assert_eq!(current.inspect(KEY).unwrap().waiting, 2);
        reader.release().unwrap();
    }

    fences.push(pushed_fence(&subscriber));
    assert_eq!(current.inspect(KEY).unwrap().waiting, 1);
    assert!(second.release());
    fences.push(late_reader.join().unwrap().fence().unwrap().0);
    assert!(fences.is_sorted_by(|a, b| a < b), "{fences:?}");
}

#[test]
fn released_and_current_shares_count_against_one_limit() {
    let server = Server::start();
    let [two, one] =
        ["~share:2:3:two", "~share:1:3:one"].map(|token| ReleasedClient::connect(&server, token));
    let (writer, semaphore) = (client(&server), client(&server).with_limit(3));

    let fence = two.acquire(None).unwrap();
    assert!(writer.try_acquire(KEY).unwrap().is_none());
    let guard = semaphore.try_acquire(KEY).unwrap().unwrap();
    assert!(guard.fence().unwrap().0 > fence);
    assert!(semaphore.try_acquire(KEY).unwrap().is_none());
    assert_eq!(one.acquire(None), None);
    assert!(two.renew() && !one.renew());

    guard.release().unwrap();
    one.acquire(None).unwrap();
    let shares = writer.inspect(KEY).unwrap().shares.unwrap();
    assert_eq!((shares.count, shares.permits, shares.limit), (2, 3, Some(3)));
    assert!(shares.holders.iter().all(|it| it.label.as_deref() == Some("released")));
    assert!(two.release() && one.release());
    assert!(writer.try_acquire(KEY).unwrap().is_some());
}

#[test]
fn released_and_current_readers_are_admitted_together_and_hand_over_to_a_writer() {
    let server = Server::start();
    let released = ReleasedClient::connect(&server, "~share:1:4294967295:old");
    let writer = client(&server);
    let first_writer = writer.acquire(KEY).unwrap();
    let subscriber = released.enqueue(&server);
    let (reader, next_writer) = (enqueue(&writer.clone().shared()), enqueue(&writer));

    first_writer.release().unwrap();
    let fence = pushed_fence(&subscriber);
    assert!(released.acquire_as_waiter().is_some());
    let reader = reader.join().unwrap();
    let seen = writer.inspect(KEY).unwrap();
    assert_eq!((seen.shares.unwrap().count, seen.waiting), (2, 1));
    reader.release().unwrap();
    assert_eq!(writer.inspect(KEY).unwrap().waiting, 1);
    assert!(released.release());
    assert!(next_writer.join().unwrap().fence().unwrap().0 > fence);
}
