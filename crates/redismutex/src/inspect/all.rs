//! Inspects many locks in one round trip.

use crate::mutex::inner::{MutexInner, keys_of};
use crate::runtime::join::{connections, join_all};
use crate::{Error, Inspection};
use redismutex_core::protocol::Command;
use redismutex_core::protocol::{Gate, LockKeys, Script};
use redismutex_core::quorum::InspectGoal;
use std::sync::Arc;

const LISTED_WAITERS: usize = 1;

/// A key, and the owner token under which the caller believes to hold it.
pub(crate) type OwnedLock = (Vec<u8>, String);
/// An error of one lock does not affect the others.
pub(crate) type Inspections = Vec<Result<Inspection, Error>>;

/// Returns the results in the order of `keys`.
pub(crate) async fn inspect_all<K: AsRef<[u8]>>(
    mutex: &MutexInner,
    keys: &[K],
) -> Result<Inspections, Error> {
    mutex.client.ready()?;
    if connections(&mutex.client).is_empty() {
        mutex.client.connect().await?;
    }
    for connection in connections(&mutex.client) {
        // Preloading avoids sending the script with every request. A refusal is harmless.
        drop(connection.command(&["SCRIPT", "LOAD", Script::Inspect(Gate::Off).source()]));
    }
    let inspect = |keys: Result<Arc<LockKeys>, Error>| async move {
        let command = Command::Inspect { most: LISTED_WAITERS, caller: None };
        Ok(mutex.read(&keys?, command, InspectGoal::Holder).await?.into())
    };
    let inspections = keys.iter().map(|key| inspect(keys_of(key.as_ref()))).collect();
    Ok(join_all(&mutex.client, inspections).await)
}

/// Returns the results in the order of `locks`. A quorum shows a token unless a server disputes it.
pub(crate) async fn inspect_owned(mutex: &MutexInner, locks: &[OwnedLock]) -> Inspections {
    let inspections = locks.iter().map(|(key, token)| async move {
        let goal = InspectGoal::UndisputedOwner(token.as_str().into());
        mutex.inspect_for(&mutex.prefixed(key), goal).await
    });
    join_all(&mutex.client, inspections.collect()).await
}
