//! In some executors a waker owns its task. Waking or dropping it can then drop a future of ours,
//! which locks our mutexes, so neither may happen under one of them.

use crate::support::ms;
use redismutex::RedisMutex;
use redismutex_core::sync::may_wake;
use redismutex_testkit::{Cluster, PATIENCE, Sentinels, Server, eventually, patient};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Has the order of mutexes checked wherever it is woken or dropped.
struct CheckingWaker;

impl Wake for CheckingWaker {
    fn wake(self: Arc<Self>) {
        may_wake();
    }
}

impl Drop for CheckingWaker {
    fn drop(&mut self) {
        may_wake();
    }
}

/// Each poll has a new waker, of which the library then has the only clones.
fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(&Waker::from(Arc::new(CheckingWaker))))
}

fn finish<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let mut outcome = None;
    eventually(|| {
        // The second poll finds a request still in flight.
        outcome = (0..2).find_map(|_| match poll(future.as_mut()) {
            Poll::Ready(outcome) => Some(outcome),
            Poll::Pending => None,
        });
        outcome.is_some()
    });
    outcome.unwrap()
}

fn keep_waiting<F: Future>(mut future: Pin<&mut F>) {
    for _ in 0..40 {
        assert!(poll(future.as_mut()).is_pending());
        std::thread::sleep(ms(5));
    }
}

fn mutex_of(urls: impl IntoIterator<Item = String>) -> RedisMutex {
    let mut urls = urls.into_iter().map(patient);
    let first = RedisMutex::builder(urls.next().unwrap());
    urls.fold(first, |builder, url| builder.node(url)).block_time(PATIENCE).build().unwrap()
}

fn hold_wait_and_cancel(mutex: &RedisMutex) {
    let guard = finish(mutex.acquire("key")).unwrap();
    keep_waiting(pin!(guard.lost()));
    keep_waiting(pin!(mutex.acquire("key")));
    let mut waiter = pin!(mutex.acquire("key"));
    keep_waiting(waiter.as_mut());
    finish(guard.release()).unwrap();
    drop(finish(waiter).unwrap());
}

#[test]
fn no_mutex_is_held_for_a_waker_at_one_server() {
    let server = Server::start();
    let mutex = mutex_of([server.url()]);
    hold_wait_and_cancel(&mutex);
    let join = || mutex.get_or_compute("flight", PATIENCE, std::future::pending::<Vec<u8>>);
    // One computes, one waits at the server, and one follows that.
    for flight in &mut [(); 3].map(|()| Box::pin(join())) {
        keep_waiting(flight.as_mut());
    }
}

#[test]
fn no_mutex_is_held_for_a_waker_with_sentinel() {
    let sentinels = Sentinels::start();
    hold_wait_and_cancel(&mutex_of([sentinels.url()]));
}

#[test]
fn no_mutex_is_held_for_a_waker_in_a_cluster() {
    let cluster = Cluster::start();
    hold_wait_and_cancel(&mutex_of([cluster.url()]));
}

#[test]
fn no_mutex_is_held_for_a_waker_in_a_quorum() {
    let servers = [(); 3].map(|()| Server::start());
    hold_wait_and_cancel(&mutex_of(servers.iter().map(Server::url)));
}
