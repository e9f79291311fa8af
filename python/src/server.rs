//! Where the server is, who we are there and how a mutex behaves, as Python says it.

use crate::convert::Seconds;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use redismutex::unstable::{self, UrlSummary};
use std::sync::Arc;

type Who = (Option<String>, Option<String>);
type Ask = dyn Fn() -> Result<Who, String> + Send + Sync;
/// A certificate chain and its key, PEM.
type Client = (Vec<u8>, Vec<u8>);

/// A URL without its logins and parameters. Raises `ValueError`, which repeats nothing of it.
#[pyfunction]
pub(crate) fn url_address(url: &str) -> PyResult<String> {
    UrlSummary::parse(url).map(|url| url.address).map_err(PyValueError::new_err)
}

/// A URL without the white space and quotes around it.
#[pyfunction]
pub(crate) fn unquote_url(url: &str) -> &str {
    unstable::unquote_url(url)
}

/// How to reach one server.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Server {
    url: String,
    /// Further independent servers that vote.
    others: Vec<String>,
    username: Option<String>,
    password: Option<String>,
    /// Called for user and password at every connection.
    credentials: Option<Py<PyAny>>,
    tls_roots: Option<Vec<u8>>,
    tls_client: Option<Client>,
    pub(crate) failover: Failover,
}

/// What happens after restarts and failovers; `None`: as the URL says.
#[derive(Clone, Copy, FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Failover {
    pub(crate) longest_lease: Option<Seconds>,
    pub(crate) grants_at_once: Option<bool>,
    pub(crate) acknowledged_by: Option<u32>,
}

/// Tells a builder of either API.
macro_rules! told {
    ($server:expr, $expiry:expr, $builder:path) => {{
        let server: $crate::server::Server = $server;
        let mut builder = server.others().fold($builder(server.url()), |it, url| it.node(url));
        // The failover settings are checked against it. The rest comes with `configured`.
        if let Some($crate::convert::Seconds(expiry)) = $expiry {
            builder = builder.expiry(expiry);
        }
        let $crate::server::Failover { longest_lease, grants_at_once, acknowledged_by } =
            server.failover;
        if let Some(longest) = longest_lease {
            builder = builder.longest_lease(longest.0);
        }
        if let Some(at_once) = grants_at_once {
            builder = builder.after_restart(match at_once {
                true => redismutex::AfterRestart::GrantAtOnce,
                false => redismutex::AfterRestart::Settle,
            });
        }
        if let Some(replicas) = acknowledged_by {
            builder = builder.acknowledged_by(replicas);
        }
        if let Some(who) = server.who() {
            builder = builder.credentials(move || who());
        }
        let (roots, client) = server.tls();
        if let Some(roots) = roots {
            builder = builder.tls_roots(roots);
        }
        if let Some((chain, key)) = client {
            builder = builder.tls_client(chain, key);
        }
        builder
    }};
}
pub(crate) use told;

/// How a mutex behaves.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Settings {
    pub(crate) block_time: Seconds,
    pub(crate) delay: Seconds,
    /// `None`: the default for this server.
    pub(crate) expiry: Option<Seconds>,
    pub(crate) renew: bool,
    pub(crate) max_hold: Option<Seconds>,
    pub(crate) label: String,
}

/// For a lock over the user's own client.
impl From<Settings> for redismutex_core::Settings {
    fn from(settings: Settings) -> Self {
        Self {
            block_time: settings.block_time.0,
            delay: Some(settings.delay.0),
            expiry: settings.expiry.map_or(redismutex_core::DEFAULT_EXPIRY, |expiry| expiry.0),
            renew: settings.renew,
            max_hold: settings.max_hold.map(|longest| longest.0),
            label: settings.label.into(),
        }
    }
}

/// A mutex of either API with these settings.
macro_rules! set {
    ($mutex:expr, $settings:expr) => {{
        let $crate::server::Settings { block_time, delay, expiry, renew, max_hold, label } =
            $settings;
        $mutex
            .with_block_time(block_time.0)
            .with_delay(delay.0)
            .with_expiry(expiry.map(|expiry| expiry.0))
            .with_renew(renew)
            .with_max_hold(max_hold.map(|longest| longest.0))
            .with_label(label)
    }};
}
pub(crate) use set;

/// A mutex of either API for one acquisition with this owner token; `None`: with a random one.
macro_rules! with_token {
    ($mutex:expr, $token:expr) => {
        match $token {
            Some(token) => $mutex.with_value(token),
            None => $mutex,
        }
    };
}
pub(crate) use with_token;

impl Server {
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = String> + use<> {
        self.others.clone().into_iter()
    }

    pub(crate) fn tls(self) -> (Option<Vec<u8>>, Option<Client>) {
        (self.tls_roots, self.tls_client)
    }

    pub(crate) fn who(&self) -> Option<Arc<Ask>> {
        if let Some(credentials) = &self.credentials {
            // A second owner of the callable, so that the closure is free of the lifetime of this
            // one.
            let credentials = Python::attach(|py| Arc::new(credentials.clone_ref(py)));
            return Some(Arc::new(move || ask(&credentials)));
        }
        let who = (self.username.clone(), self.password.clone());
        (who != (None, None)).then(|| -> Arc<Ask> { Arc::new(move || Ok(who.clone())) })
    }
}

fn ask(credentials: &Py<PyAny>) -> Result<Who, String> {
    Python::attach(|py| credentials.call0(py)?.extract(py))
        .map_err(|error: PyErr| format!("the credential provider failed: {error}"))
}
