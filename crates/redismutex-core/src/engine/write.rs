//! Drives a write that needs no guard.

use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::servers::Servers;
use crate::machine::PendingRelease;
use crate::operation::{Error, Operation, RetriedWrite, Step};
use std::time::Duration;

/// Passes a release to the watchdog when dropped.
struct UnconfirmedRelease<'a, E: Env> {
    servers: &'a Servers<E>,
    retry: Option<PendingRelease>,
}

impl<E: Env> Drop for UnconfirmedRelease<'_, E> {
    fn drop(&mut self) {
        if let Some(retry) = self.retry.take() {
            self.servers.inbox().background.schedule_release(retry, self.servers.env().now());
        }
    }
}

/// Runs `write` to its end. `fence_retention` is the setting of the mutex.
///
/// # Errors
/// Those of [`RetriedWrite::step`].
///
/// # Cancel safety
/// If the future is dropped, the watchdog completes a [`RetriedWrite::release_own`].
pub async fn write<E: Env>(
    servers: &Servers<E>,
    mut write: RetriedWrite,
    fence_retention: Duration,
) -> Result<(), Error> {
    let env = servers.env();
    let reused = write.reused_token.take();
    if !write.is_release()
        && let Some((key, token)) = &reused
    {
        let earlier = servers.outwait_releases(key, token, env.now()).await;
        earlier.map_err(|fault| Error::Fault {
            key: key.clone(),
            fault,
            operation: Operation::Other,
        })?;
    }
    write.set_fence_retention(fence_retention);
    let fence = servers.carried_fence(write.fence);
    let retry = write.retry.take().map(|retry| PendingRelease { fence, ..retry });
    let mut unconfirmed = UnconfirmedRelease { servers, retry };
    loop {
        let step = write.step(env.now());
        if matches!(step, Ok(Step::Done(())) | Err(Error::Lost { .. })) {
            unconfirmed.retry.take();
        }
        match step? {
            Step::Ask(request) => {
                let deadline = write.reply_deadline(env.now(), env.limits());
                let released = request.released_token().cloned();
                let ask = servers.ask(Lane::Callers, request.with_fence(fence), deadline);
                let is_final = released.is_some() && reused.is_some();
                let response = if is_final { ask.ending_at_decision() } else { ask }.await;
                if !is_final && let Some(token) = &released {
                    servers.released_by_token(token);
                }
                write.answered(env.now(), response.reply);
            }
            Step::Wait(sleep) => env.sleep_until(env.now() + sleep).await,
            Step::Done(()) => return Ok(()),
        }
    }
}
