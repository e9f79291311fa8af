//! Talking to a server: sockets, encryption, RESP, the greeting.
//!
//! Knows how bytes become requests and replies. What a reply means, when to wait and when to renew
//! is decided in
//! `redismutex-core`.
//!
//! The connection is our own, because a waiter and a caller must share one socket without a thread
//! between them and it (`docs/decisions/0001-own-connection.md`); so is the reader of replies,
//! because it is on the way of every hand-off (`0007-own-reader-of-replies.md`).

pub(crate) mod address;
pub(crate) mod attempt;
mod cell;
pub(crate) mod connection;
pub(crate) mod dial;
mod encode;
mod greeting;
pub(crate) mod identity;
mod outgoing;
#[cfg_attr(not(feature = "tls-rustls"), allow(dead_code))]
pub(crate) mod pem;
mod query;
pub(crate) mod read_turn;
mod reading;
mod resp;
mod resp_scan;
pub(crate) mod sentinel;
mod sentinel_view;
mod socket;
mod stream;
pub(crate) mod text_file;
#[cfg(feature = "tls-rustls")]
mod tls;
#[cfg(feature = "tls-rustls")]
pub(crate) mod tls_config;
#[cfg(feature = "tls-rustls")]
mod tls_verify;
pub(crate) mod url;
pub(crate) mod warnings;
