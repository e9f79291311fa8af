//! `#[with_redismutex]` against a real server.

#![cfg(all(feature = "macros", feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod blocking;
mod future_size;
mod keys;
mod lease;
mod release_on_exit;
mod settings;
mod signatures;
mod wait_for_release;

use redismutex::{Error, RedisMutex};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Server};

/// A server, a mutex on it, and a look into it from outside.
struct Bench {
    mutex: RedisMutex,
    admin: Admin,
    server: Server,
}

impl Bench {
    async fn new() -> Self {
        let server = Server::start();
        let mutex = RedisMutex::builder(server.url())
            .expiry(LONG_LEASE)
            .block_time(PATIENCE)
            .reply_timeout(PATIENCE)
            .connect()
            .await
            .unwrap();
        Self { mutex, admin: server.admin(), server }
    }

    fn blocking() -> (redismutex::blocking::RedisMutex, Admin, Server) {
        let server = Server::start();
        let mutex = redismutex::blocking::RedisMutex::builder(server.url())
            .expiry(LONG_LEASE)
            .block_time(PATIENCE)
            .reply_timeout(PATIENCE)
            .connect()
            .unwrap();
        (mutex, server.admin(), server)
    }
}

/// The error of an application that uses the macro.
#[derive(Debug)]
enum AppError {
    Lock(Error),
    Own(&'static str),
}

impl From<Error> for AppError {
    fn from(error: Error) -> Self {
        Self::Lock(error)
    }
}

impl From<std::num::ParseIntError> for AppError {
    fn from(_: std::num::ParseIntError) -> Self {
        Self::Own("no number")
    }
}
