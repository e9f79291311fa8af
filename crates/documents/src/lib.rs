//! The Rust examples of the READMEs and of `docs/`, run as doc tests. `build.rs` finds them, and
//! replaces their URL with a call of [`url`].
//!
//! A crate of its own, because examples use crates that the library does not need, and because a
//! published crate cannot read files outside its directory.

use std::sync::OnceLock;

use redismutex_testkit::Server;

#[cfg(doctest)]
include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The URL of this process's private server, followed by `rest`. Rustdoc runs each example in a
/// process of its own, so examples share no keys.
pub fn url(rest: &str) -> &'static str {
    thread_local! {
        // Unlike a static, this is dropped when `main` returns, which removes the server's files.
        static SERVER: Server = Server::start();
    }
    static PORT: OnceLock<u16> = OnceLock::new();
    let port = PORT.get_or_init(|| SERVER.with(Server::port));
    format!("redis://127.0.0.1:{port}{rest}").leak()
}
