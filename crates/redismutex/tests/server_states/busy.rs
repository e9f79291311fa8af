//! The error of a busy lock describes the holder.

use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, eventually};
use std::time::Duration;

#[test]
fn timeout_names_the_holder_and_counts_the_other_waiters() {
    let server = Server::start();
    let mutex = RedisMutex::connect(server.url()).unwrap();
    let mutex = mutex.with_expiry(LONG_LEASE).with_block_time(PATIENCE);
    let hasty = mutex.clone().with_block_time(Duration::from_millis(50));
    for holder in [mutex.clone(), mutex.clone().with_limit(1)] {
        let guard = holder.with_label("nightly").acquire("k").unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| mutex.acquire("k").unwrap().release().unwrap());
            eventually(|| mutex.inspect("k").unwrap().waiting == 1);
            for error in [
                hasty.acquire("k").unwrap_err(),
                hasty.acquire_all(["a", "k"]).unwrap_err(),
                hasty.get_or_compute("k", Duration::ZERO, || "").unwrap_err(),
            ] {
                let message = error.to_string();
                assert!(message.contains("\"nightly\" has held it for"), "{message}");
                let Error::BlockTimeExceeded { holder, held_for, waiting, .. } = error else {
                    panic!("{message}");
                };
                assert_eq!((holder.as_deref(), waiting), (Some("nightly"), Some(1)));
                assert!(held_for >= Some(Duration::from_millis(40)), "{held_for:?}");
            }
            guard.release().unwrap();
        });
    }
}
