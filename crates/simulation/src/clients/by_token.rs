//! Holders that keep only the owner token, and extend and release by it.

use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::time::ms;
use redismutex_core::engine::{Env as _, HeldLock, Lease, leak, write};
use redismutex_core::external::{Error, RetriedWrite};
use redismutex_core::{Instant, lease};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

impl Worker {
    /// The judge takes each confirmed extension for a guard. So it notices if a later one that
    /// fails or is cancelled takes the lock away.
    pub(super) async fn hold_by_token(&self, key: usize, held: HeldLock<SimEnv>) {
        let (env, lease) = (&self.env, held.lease().clone());
        env.begin_release(&Guard::Engine(lease.clone()));
        leak(held);
        let mut deadline = Rc::new(Cell::new(None));
        while env.draw(|rng, _| rng.chance(0.75)) {
            let (length, timeout) = env.begin_extension(key, &lease.token);
            let end = lease::deadline(env.now(), length.min(self.servers.reply_validity()));
            // A shorter lease may begin even if the call fails.
            deadline.set(deadline.get().map(|before: Instant| before.min(end)));
            match env.cancel_after(timeout, self.by_token(&lease, Some(length))).await {
                Some(Ok(())) => {
                    deadline.set(None);
                    deadline = Rc::new(Cell::new(Some(end)));
                    env.begin_hold(key, Guard::Token(lease.token.clone(), deadline.clone()), None);
                    env.sim.with(|world| world.tally.token_extensions += 1);
                }
                Some(Err(Error::Lost { .. })) => break,
                Some(Err(_)) | None => {}
            }
            pause(env, env.draw(|rng, _| rng.between(ms(1), length.mul_f64(1.1)))).await;
        }
        deadline.set(None);
        let timeout = env.draw(|rng, _| rng.chance(0.3).then(|| rng.between(ms(1), ms(500))));
        env.cancel_after(timeout, self.by_token(&lease, None)).await;
    }

    async fn by_token(&self, lease: &Lease, expiry: Option<Duration>) -> Result<(), Error> {
        let Lease { keys, token, .. } = lease;
        let call = RetriedWrite::by_token(keys.lock.as_bytes(), token, expiry, Instant::NEVER)?;
        write(&self.servers, call, keys.fence_retention).await
    }
}
