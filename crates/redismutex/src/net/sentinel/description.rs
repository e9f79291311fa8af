//! All that one Sentinel knows about the service, for an operator's tool.

use super::{SentinelClient, at_sentinel, timed_out};
use crate::net::config::HostPort;
use crate::net::connector::Connector;
use crate::sys::clock;
use redismutex_core::engine::Reply;
use redismutex_core::engine::handshake::replies::{optional, sent};
use redismutex_core::protocol::{Fault, Value};
use redismutex_core::sync::lock;
use std::sync::Arc;

impl SentinelClient {
    pub(crate) fn hosts(&self) -> Vec<HostPort> {
        lock(&self.view).hosts()
    }

    /// The replies of the Sentinel at `address` about the service. They change nothing in the view.
    pub(crate) fn describe(self: Arc<Self>, connector: Connector, address: String) -> Reply {
        let (slot, reply) = Reply::new();
        connector.reactor.clone().spawn(async move {
            let replies = self.replies_of(&connector, &address).await;
            slot.fill(replies, clock::now());
        });
        reply
    }

    async fn replies_of(&self, connector: &Connector, address: &str) -> Result<Value, Fault> {
        let service = &self.service;
        let host = self.hosts().into_iter().find(|host| host.to_string() == address);
        let host = host.ok_or_else(|| Fault::not_sent("the Sentinel is no longer listed"))?;
        let (sentinel, _open) = self.open(connector, &host).await?;
        let about_service = |what| sentinel.command(&["SENTINEL", what, service]);
        let query = async {
            let primary = about_service("GET-MASTER-ADDR-BY-NAME");
            let id = sentinel.command(&["SENTINEL", "MYID"]);
            let others = ["MASTER", "REPLICAS", "SENTINELS"].map(about_service);
            let user = sentinel.command(&["ACL", "WHOAMI"]);
            if sent(primary).await?.list().is_none() {
                return Err(Fault::not_sent(format!("it knows no service {service:?}")));
            }
            let mut replies = Vec::new();
            for reply in [id].into_iter().chain(others).chain([user]) {
                replies.push(optional(reply).await?.unwrap_or(Value::Nil));
            }
            Ok(Value::List(replies))
        };
        let limit = connector.limits().one_address();
        let replies = connector.unless_silent(&sentinel, limit, query).await;
        replies.ok_or_else(|| timed_out(&host))?.map_err(|fault| at_sentinel(&host, fault))
    }
}
