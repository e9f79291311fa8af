//! Decides what follows each reply to one request at one server.
//!
//! [`next_step`] maps an [`Outcome`] to a [`Step`]. The engine's `Exchange` gathers the [`Facts`],
//! sends and waits. [`Resend`] names each reason to send a request again, and [`Tries`] has the
//! limits.

mod checks;
mod next;
mod tries;

pub(crate) use checks::{AfterRestore, AfterWait, WrittenHistory, after_restore, after_wait};
pub(crate) use next::{Answer, Facts, GateFacts, Outcome, PauseFacts, Step, next_step};
pub(crate) use tries::{MAX_REDIRECTS, Resend, Tries};

#[cfg(test)]
mod tests;
