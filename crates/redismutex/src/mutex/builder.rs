//! The builders.

use super::RedisMutex;
use crate::Error;
use crate::face::MutexInner;
use crate::net::config::pem::Pem;
use crate::net::config::{Credentials, Identity, Topology};
use crate::runtime::core::Core;
use crate::runtime::os::Reader;
use redismutex_core::protocol::Fault;
use redismutex_core::{DEFAULT_EXPIRY, Deployment, Settings};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The settings of a builder.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) urls: Vec<String>,
    /// But for `expiry`.
    pub(crate) settings: Settings,
    /// `None`: the default, or `longest_lease` if that is shorter.
    pub(crate) expiry: Option<Duration>,
    pub(crate) roots: Option<Pem>,
    pub(crate) client: Option<Identity>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) deployment: Deployment,
}

/// Shows no URL: there may be a password in it.
impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Plan {
    pub(crate) fn new(url: String) -> Self {
        let settings = Settings::default();
        Self {
            urls: vec![url],
            settings,
            expiry: None,
            roots: None,
            client: None,
            credentials: None,
            deployment: Deployment::default(),
        }
    }

    pub(crate) fn build(self, reader: Reader) -> Result<MutexInner, Error> {
        let is_quorum = self.urls.len() > 1;
        let parsed = self.urls.iter().zip(1..).map(|(url, number)| {
            let which = |why| if is_quorum { format!("server {number}: {why}") } else { why };
            Topology::parse(url).map_err(which)
        });
        let mut parsed = parsed.collect::<Result<Vec<_>, _>>().map_err(Error::config)?;
        let longest =
            |it: &mut Topology| self.deployment.or(it.access_mut().deployment).longest_lease;
        let longest = parsed.iter_mut().filter_map(longest).min();
        let default_expiry = longest.unwrap_or(DEFAULT_EXPIRY).min(DEFAULT_EXPIRY);
        let expiry = self.expiry.unwrap_or(default_expiry);
        let settings = Settings { expiry, ..self.settings };
        settings.check().map_err(Error::config)?;
        let topology = |mut topology: Topology| {
            let fails_over = !matches!(topology, Topology::Standalone(_));
            let access = topology.access_mut();
            let mut deployment = self.deployment.or(access.deployment);
            deployment.check_after_restart(fails_over)?;
            let longest = deployment.longest_lease(expiry, !fails_over && !is_quorum)?;
            deployment.longest_lease = Some(longest);
            access.deployment = deployment;
            access.set_tls(self.roots.clone(), self.client.clone())?;
            access.credentials = self.credentials.clone();
            #[cfg(feature = "tls-rustls")]
            if let Some(tls) = access.tls_settings().next() {
                crate::net::tls::config::check(tls)?;
            }
            Ok(topology)
        };
        let voters = parsed.into_iter().map(topology).collect::<Result<Vec<_>, String>>();
        let voters = voters.map_err(Error::config)?;
        let is_repeated = |at: &usize| voters[..*at].iter().any(|it| it.is_same(&voters[*at]));
        if let Some(at) = (1..voters.len()).find(is_repeated) {
            let why = format!(
                "{} is named twice, and each server has one vote: name another, or leave it out",
                voters[at]
            );
            return Err(Error::config(why));
        }
        let core = Core::new(voters, reader)
            .map_err(|error| Error::of_fault(None, Fault::not_sent(error.to_string())))?;
        Ok(MutexInner::new(Arc::new(core), settings, default_expiry))
    }
}

/// The methods of both builders.
macro_rules! builder_settings {
    () => {
        /// Longest time that `acquire` waits; 5 s unless set. Zero: try once.
        pub fn block_time(mut self, block_time: Duration) -> Self {
            self.0.settings.block_time = block_time;
            self
        }

        /// How often a waiter asks if the server cannot send it messages; 0.5 s unless set, or
        /// `block_time` if that is shorter. May not be set to more than `block_time`.
        pub fn delay(mut self, delay: Duration) -> Self {
            self.0.settings.delay = Some(delay);
            self
        }

        /// How long a grant lasts on the server; 7 s unless set, or `longest_lease` if that is
        /// shorter. After that the lock of a holder that died goes to the next waiter. At least
        /// 10 ms, and without renewal no less than `block_time`. Choose ten round trips or more.
        pub fn expiry(mut self, expiry: Duration) -> Self {
            self.0.expiry = Some(expiry);
            self
        }

        /// The longest lease that anybody takes here; 60 s unless set. Matters with Sentinel, in a
        /// cluster and where several servers vote: after a failover or a restart a server may have
        /// forgotten the last grants, so it grants no free lock for that long. Choose the same
        /// everywhere, and no less than any `expiry`.
        pub fn longest_lease(mut self, longest: Duration) -> Self {
            self.0.deployment.longest_lease = Some(longest);
            self
        }

        /// What happens after a restart of a server that no other one replaces: it may have
        /// forgotten who holds which lock. Unless set, the holders keep their locks, and free ones
        /// are granted once `longest_lease` is over; where that is not set, after `expiry`, but
        /// after a minute at most. A new client that comes before all those from before the restart
        /// does not know of it, and is granted free locks at once.
        pub fn after_restart(mut self, after: $crate::AfterRestart) -> Self {
            self.0.deployment.after_restart = Some(after);
            self
        }

        /// How many replicas must have a lease before it counts (`WAIT`); none unless set. With a
        /// majority of a fixed set of servers, the primary counted, no failover lets two guards of
        /// one key be valid at the same moment: 1 where there are two replicas, 2 where there are
        /// four. Choose the same everywhere. Each acquire and each renewal takes one request more,
        /// and while fewer replicas follow the primary nothing is granted or renewed.
        pub fn acknowledged_by(mut self, replicas: u32) -> Self {
            self.0.deployment.acknowledged_by = Some(replicas);
            self
        }

        /// Whether a lease is renewed for as long as its guard lives; yes unless set.
        pub fn renew(mut self, renew: bool) -> Self {
            self.0.settings.renew = renew;
            self
        }

        /// Longest time that renewal keeps a lock; after that it is lost. No limit unless
        /// set.
        pub fn max_hold(mut self, max_hold: Duration) -> Self {
            self.0.settings.max_hold = Some(max_hold);
            self
        }

        /// Who this is, for people who look at the lock: host, process, purpose. Empty unless set.
        pub fn label(mut self, label: impl Into<String>) -> Self {
            self.0.settings.label = label.into().into();
            self
        }

        /// Another independent server that votes. With several of them a lock is held by the
        /// majority, and survives the death of the others (Redlock,
        /// <https://redis.io/topics/distlock>). Waiters poll there, and have no order.
        pub fn node(mut self, url: impl Into<String>) -> Self {
            self.0.urls.push(url.into());
            self
        }

        /// PEM of the authorities whose certificates are trusted, instead of those that the system
        /// trusts. A file that may be renewed is named in the URL: `?ssl_ca_certs=/path/to/ca.pem`.
        #[cfg(feature = "tls-rustls")]
        pub fn tls_roots(mut self, pem: impl Into<Vec<u8>>) -> Self {
            self.0.roots = Some($crate::net::config::pem::Pem::text("tls_roots", pem));
            self
        }

        /// PEM of our own certificate chain and of its key, for servers that ask for one. Files
        /// that may be renewed are named in the URL: `?ssl_certfile=` and `?ssl_keyfile=` are read
        /// again at every connection.
        #[cfg(feature = "tls-rustls")]
        pub fn tls_client(mut self, chain: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
            self.0.client = Some($crate::net::config::Identity {
                chain: $crate::net::config::pem::Pem::text("the chain of tls_client", chain),
                key: $crate::net::config::pem::Pem::text("the key of tls_client", key),
            });
            self
        }

        /// The authorities, and our certificate with its key, as the command line names them.
        #[doc(hidden)]
        pub fn tls_pem(
            mut self,
            roots: Option<$crate::unstable::Pem>,
            client: Option<($crate::unstable::Pem, $crate::unstable::Pem)>,
        ) -> Self {
            self.0.roots = roots;
            self.0.client = client.map(|(chain, key)| $crate::net::config::Identity { chain, key });
            self
        }

        /// User and password, asked for anew at every connection, instead of those in the URL;
        /// where no user is given, the URL's user stays. A login that ends, as by a token, is made
        /// anew over another connection. An error is a sentence that says why there are none.
        ///
        /// `ask` has five seconds. It runs on a thread of its own, which lasts until it returns: so
        /// give what it waits for a time limit.
        pub fn credentials(
            mut self,
            ask: impl Fn() -> Result<(Option<String>, Option<String>), String> + Send + Sync + 'static,
        ) -> Self {
            self.0.credentials = Some(std::sync::Arc::new(ask));
            self
        }
    };
}
#[cfg(feature = "blocking")]
pub(crate) use builder_settings;

/// Builds a [`RedisMutex`].
///
/// ```no_run
/// # async fn run() -> Result<(), redismutex::Error> {
/// use redismutex::RedisMutex;
/// use std::time::Duration;
///
/// let mutex = RedisMutex::builder("redis://localhost:6379/1")
///     .block_time(Duration::from_secs(10))
///     .max_hold(Duration::from_secs(600))
///     .connect()
///     .await?;
/// # drop(mutex);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it connects"]
pub struct Builder(pub(crate) Plan);

impl Builder {
    builder_settings!();

    /// Connects.
    ///
    /// # Errors
    /// [`Error::Config`] for settings that contradict each other or an invalid URL;
    /// [`Error::Denied`] if the server refuses the user; [`Error::Unavailable`] if it cannot be
    /// reached.
    ///
    /// # Cancel safety
    /// Dropped early, it leaves no connection behind.
    pub async fn connect(self) -> Result<RedisMutex, Error> {
        Ok(RedisMutex(self.build()?.0.connected().await?))
    }

    /// Checks the settings without connecting yet: the first acquisition does.
    ///
    /// # Errors
    /// [`Error::Config`] for settings that contradict each other or an invalid URL.
    pub fn build(self) -> Result<RedisMutex, Error> {
        Ok(RedisMutex(self.0.build(Reader::Executor)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_expiry_is_no_longer_than_the_longest_lease() {
        let expiry = |url: &str| RedisMutex::builder(url).build().unwrap().0.settings.expiry;
        assert_eq!(expiry("redis://localhost?longest_lease=5"), Duration::from_secs(5));
        assert_eq!(expiry("redis://localhost?longest_lease=50"), DEFAULT_EXPIRY);
        let url = "redis://localhost?longest_lease=5";
        assert!(RedisMutex::builder(url).expiry(DEFAULT_EXPIRY).build().is_err());
        let mutex = RedisMutex::builder(url).expiry(Duration::from_secs(1)).build().unwrap();
        assert_eq!(mutex.with_expiry(None).0.settings.expiry, Duration::from_secs(5));
    }

    #[test]
    fn grant_at_once_is_refused_where_it_has_no_effect() {
        let build = |url| RedisMutex::builder(format!("{url}after_restart=grant_at_once")).build();
        for url in ["redis+cluster://a?", "redis+sentinel://a/b?", "redis://a?acknowledged_by=1&"] {
            let error = build(url).unwrap_err().to_string();
            assert!(error.contains("grant_at_once") && error.contains("longest_lease"), "{error}");
        }
        assert!(build("redis://a?").is_ok());
    }

    #[test]
    fn a_builder_can_be_shown_and_shows_no_password() {
        let builder = RedisMutex::builder("redis://me:secret@localhost").label("me");
        let shown = format!("{builder:?}");
        assert!(shown.contains("block_time") && !shown.contains("secret"), "{shown}");
    }
}
