//! Drives a write that needs no guard.

use super::{Env, Lane, Servers};
use crate::external::{Error, RetriedWrite, Step};
use std::time::Duration;

/// Runs `write` to its end. `fence_retention` is the setting of the mutex.
///
/// # Errors
/// Those of [`RetriedWrite::step`].
pub async fn write<E: Env>(
    servers: &Servers<E>,
    mut write: RetriedWrite,
    fence_retention: Duration,
) -> Result<(), Error> {
    let env = servers.env();
    write.set_fence_retention(fence_retention);
    loop {
        let step = write.step(env.now());
        if let Some(retry) = write.retry.take_if(|_| matches!(step, Err(Error::Fault { .. }))) {
            servers.inbox().background.schedule_release(retry, env.now());
        }
        match step? {
            Step::Ask(request) => {
                let deadline = write.reply_deadline(env.now(), env.limits());
                let released = request.released_token().cloned();
                let response = servers.ask(Lane::Callers, request, deadline).await;
                released.inspect(|token| servers.released_by_token(token));
                write.answered(env.now(), response.reply);
            }
            Step::Wait(pause) => env.sleep_until(env.now() + pause).await,
            Step::Done(()) => return Ok(()),
        }
    }
}
