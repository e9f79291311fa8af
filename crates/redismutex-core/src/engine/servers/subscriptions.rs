//! How the waiters of this process hear of a release or a grant.

use super::Servers;
use crate::ConnectionId;
use crate::engine::env::Env;
use crate::engine::servers::quorum::waiting::ReleaseChannel;
use crate::engine::transport::route::Route;
use crate::machine::Subscription;
use crate::protocol::{Fault, LockKeys};
use std::sync::Arc;

impl<E: Env> Servers<E> {
    /// Subscribes this process to the channel on which its waiters get the lock. A quorum has no
    /// queue of waiters, because the order would differ from server to server.
    pub(crate) async fn subscribe(&self, keys: &Arc<LockKeys>) -> Result<Subscription, Fault> {
        let [route] = &*self.voters else { return Ok(Subscription::NoQueue) };
        route.subscribe(keys, &self.process).await
    }

    pub(crate) fn subscribed_channel(&self, keys: &LockKeys) -> Option<Arc<str>> {
        let [route] = &*self.voters else { return None };
        let name = || route.channel(keys, &self.process);
        route.node(keys).subscribed_channel(|| match route {
            Route::Server(_) => self.channel.get_or_init(name).clone(),
            Route::Cluster(_) => name(),
        })
    }

    /// Whether a waiter that queued over `connection` can still get the lock. The connection must
    /// be open. If the waiter `listens` for its grant, we must be subscribed at the slot's current
    /// owner: a former owner accepts subscriptions even as a replica, but publishes no grant.
    pub(crate) fn reaches(&self, keys: &LockKeys, connection: ConnectionId, listens: bool) -> bool {
        let [route] = &*self.voters else { return true };
        match listens && route.node(keys).open_connection(connection).is_some() {
            true => self.subscribed_channel(keys).is_some(),
            // `connection` may lead to a server that imports the slot and does not publish yet.
            false => route.connection(connection).is_some(),
        }
    }

    pub(crate) fn release_channel(&self) -> ReleaseChannel<'_, E> {
        ReleaseChannel { env: &self.env, voters: &self.voters, local: &self.inbox.local_queues }
    }
}
