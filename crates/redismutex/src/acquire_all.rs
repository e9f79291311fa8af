//! Acquires, extends and releases the locks of several keys together.
//!
//! A caller waits for a key only while it holds no greater one, so callers cannot deadlock.

use crate::guard_inner::GuardInner;
use crate::inner::{MutexInner, keys_of, until_lost};
use crate::runtime::join::join_all;
use crate::{Error, Lease};
use redismutex_core::engine::Env as _;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// A wait for a key notices the loss of an earlier key only after this time.
const WATCH_AFTER: Duration = Duration::from_millis(100);

/// The keys in the order in which every client acquires them: by their bytes, without duplicates.
pub(crate) fn sorted(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<Vec<u8>> {
    let keys: BTreeSet<_> = keys.into_iter().map(|key| key.as_ref().to_vec()).collect();
    keys.into_iter().collect()
}

/// Acquires all of the [`sorted`] `keys` or none. The result is not empty.
pub(crate) async fn acquire_all(
    mutex: &MutexInner,
    keys: &[Vec<u8>],
) -> Result<Vec<GuardInner>, Error> {
    if keys.is_empty() {
        return Err(Error::config("the list of keys is empty: pass at least one key"));
    }
    keys.iter().try_for_each(|key| keys_of(key).map(drop))?;
    mutex.settings.check_values().map_err(Error::config)?;
    mutex.client.ready()?;
    let mut guards = Vec::with_capacity(keys.len());
    let Err(error) = acquire_into(&mut guards, mutex, keys).await else { return Ok(guards) };
    // Without a server, dropping the guards leaves their release to the background.
    if !matches!(error, Error::Unavailable { .. }) {
        drop(release_all(guards).await);
    }
    Err(error)
}

/// [`acquire_all`] without waiting; `None` if a key is busy.
pub(crate) async fn try_acquire_all(
    mutex: &MutexInner,
    keys: &[Vec<u8>],
) -> Result<Option<Vec<GuardInner>>, Error> {
    let once = mutex.clone().changed(|settings| settings.block_time = Duration::ZERO);
    match acquire_all(&once, keys).await {
        Ok(guards) => Ok(Some(guards)),
        Err(Error::BlockTimeExceeded { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn acquire_into(
    guards: &mut Vec<GuardInner>,
    mutex: &MutexInner,
    keys: &[Vec<u8>],
) -> Result<(), Error> {
    let env = mutex.client.env();
    let started = env.now();
    // A chosen owner token is used only once for each key, because the release that follows a
    // failed try could arrive late and undo the next acquisition with that token.
    let chosen = mutex.take_value();
    if chosen.is_none() && keys.len() > 1 {
        let tries = keys.iter().map(|key| mutex.acquire_if_free(key)).collect();
        // The locks after the first failure are dropped, which releases them.
        guards.extend(join_all(&mutex.client, tries).await.into_iter().map_while(|guard| guard));
    }
    let remaining_keys = &keys[guards.len()..];
    for key in remaining_keys {
        let left = env.now().until(started + mutex.settings.block_time);
        let mut next = mutex.clone().changed(|settings| settings.block_time = left);
        if let Some(value) = &chosen {
            next = next.with_value(value.clone());
        }
        let mut acquiring = pin!(next.acquire(key));
        // Watching the held keys costs time for each of them, so it begins only with a real wait.
        let prompt = match mutex.settings.renew && !guards.is_empty() {
            true => until_lost(env.sleep_until(env.now() + WATCH_AFTER), acquiring.as_mut()).await,
            false => None,
        };
        let acquired = match prompt {
            Some(acquired) => acquired,
            None => match lease_of(guards) {
                Some(held) => {
                    let waiting = keeping_alive(guards, mutex, acquiring);
                    until_lost(held.lost(), waiting).await.ok_or_else(|| held.error())?
                }
                None => acquiring.await,
            },
        };
        guards.push(acquired.map_err(|mut error| {
            if let Error::BlockTimeExceeded { waited, .. } = &mut error {
                *waited = started.until(env.now());
            }
            error
        })?);
    }
    if !mutex.settings.renew && !remaining_keys.is_empty() {
        // The wait has used up part of the earlier leases, and the caller expects a whole one.
        let earlier = guards.iter_mut().take(keys.len() - 1).collect();
        extend_all(earlier, mutex.settings.expiry).await?;
    }
    lease_of(guards).filter(|held| !held.is_valid()).map_or(Ok(()), |held| Err(held.error()))
}

/// Awaits `next`. If renewal is off, extends `guards` meanwhile, or a long wait would lose them.
async fn keeping_alive(
    guards: &mut [GuardInner],
    mutex: &MutexInner,
    next: impl Future<Output = Result<GuardInner, Error>>,
) -> Result<GuardInner, Error> {
    if mutex.settings.renew {
        return next.await;
    }
    let (env, expiry) = (mutex.client.env(), mutex.settings.expiry);
    let mut next = pin!(next);
    let mut extending = pin!(async {
        // Keeps extensions apart when `max_hold` no longer lets them lengthen the leases.
        let mut least_pause = Duration::ZERO;
        loop {
            // Go by the leases, because a series of short waits must extend them too.
            let left = lease_of(guards).map_or(expiry, |held| held.remaining());
            let pause = left.saturating_sub(expiry * 2 / 3).max(least_pause);
            env.sleep_until(env.now() + pause).await;
            least_pause = left / 4;
            extend_all(guards.iter_mut().collect(), expiry).await?;
        }
    });
    // Poll the extension last, so that a blocked caller reads the connection of its reply.
    poll_fn(|cx| match next.as_mut().poll(cx) {
        Poll::Pending => extending.as_mut().poll(cx),
        acquired @ Poll::Ready(_) => acquired,
    })
    .await
}

/// One lease for all `guards`; `None` if there are none.
pub(crate) fn lease_of(guards: &[GuardInner]) -> Option<Lease> {
    let (first, others) = guards.split_first()?;
    Some(first.lease().and(others.iter().map(|guard| guard.engine_lease().clone()).collect()))
}

pub(crate) async fn extend_all(
    guards: Vec<&mut GuardInner>,
    expiry: Duration,
) -> Result<(), Error> {
    let Some(client) = guards.first().map(|guard| guard.client.clone()) else { return Ok(()) };
    let extensions = guards.into_iter().map(|guard| guard.extend(expiry)).collect();
    worst(join_all(&client, extensions).await)
}

pub(crate) async fn release_all(guards: Vec<GuardInner>) -> Result<(), Error> {
    let Some(client) = guards.first().map(|guard| guard.client.clone()) else { return Ok(()) };
    let releases = guards.into_iter().map(GuardInner::release).collect();
    worst(join_all(&client, releases).await)
}

/// The first loss, because it means that work was not protected, or else the first error.
fn worst(results: Vec<Result<(), Error>>) -> Result<(), Error> {
    let errors = results.into_iter().filter_map(Result::err);
    errors.min_by_key(|error| !matches!(error, Error::Lost { .. })).map_or(Ok(()), Err)
}
