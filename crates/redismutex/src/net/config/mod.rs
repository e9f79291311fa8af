//! Addresses, logins and encryption settings of servers.
//!
//! Knows no syntax of URLs (`url.rs`) and opens no connection.

#[cfg_attr(not(feature = "tls-rustls"), allow(dead_code))]
pub(crate) mod pem;
pub(crate) mod text_file;

use self::pem::Pem;
use redismutex_core::Deployment;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// How the servers that hold the locks are found.
#[derive(Clone)]
pub(crate) enum Topology {
    Standalone(Address),
    /// The Sentinels at `hosts` know the primary of `service`. `login` is for them.
    Sentinel {
        hosts: Vec<HostPort>,
        service: String,
        login: Login,
        access: Access,
    },
    /// Any of `hosts` knows the others.
    Cluster {
        hosts: Vec<HostPort>,
        access: Access,
    },
}

impl Topology {
    /// Whether both lead to the same server, by whatever login and in whatever database.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Standalone(one), Self::Standalone(two)) => one.place == two.place,
            _ => self.to_string() == other.to_string(),
        }
    }

    /// What all servers that hold locks have in common, for the builder to add to.
    pub(crate) fn access_mut(&mut self) -> &mut Access {
        match self {
            Self::Standalone(Address { access, .. })
            | Self::Sentinel { access, .. }
            | Self::Cluster { access, .. } => access,
        }
    }
}

/// One server.
#[derive(Clone)]
pub(crate) struct Address {
    pub(crate) place: Place,
    pub(crate) access: Access,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Tcp(HostPort),
    Unix(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostPort {
    /// A name or an IP address, IPv6 without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Login, database and encryption.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// Set where the connection is encrypted.
    pub(crate) tls: Option<TlsSettings>,
    /// The same for the connections to Sentinels, which may differ from those to the primary.
    pub(crate) sentinel_tls: Option<TlsSettings>,
    /// As the URL says.
    pub(crate) login: Login,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) database: u32,
    pub(crate) deployment: Deployment,
    /// It is a cluster's node. There a replica will do: it redirects requests to the primary.
    pub(crate) is_in_cluster: bool,
}

/// Returns user and password for each connection.
pub(crate) type Credentials =
    Arc<dyn Fn() -> Result<(Option<String>, Option<String>), String> + Send + Sync>;

impl Access {
    /// Who to log in as at the next connection; asks the credentials callback, which may block.
    ///
    /// The callback's password replaces the URL's. Where it names no user, the URL's user remains.
    pub(crate) fn login(&self) -> Result<Login, String> {
        let Some(ask) = &self.credentials else { return Ok(self.login.clone()) };
        let (user, password) = ask()?;
        Ok(Login { user: user.or_else(|| self.login.user.clone()), password })
    }

    /// How to connect to the Sentinels that monitor servers with this access.
    pub(crate) fn for_sentinels(&self, login: Login) -> Self {
        let tls = self.sentinel_tls.clone();
        Self { tls, login, database: 0, credentials: None, ..self.clone() }
    }

    /// The TLS settings for servers and for Sentinels, as far as there are any.
    pub(crate) fn tls_settings(&mut self) -> impl Iterator<Item = &mut TlsSettings> {
        self.tls.iter_mut().chain(&mut self.sentinel_tls)
    }

    /// Adds what the builder was told about encryption: it replaces what the URL says.
    #[cfg_attr(not(feature = "tls-rustls"), allow(dead_code))]
    pub(crate) fn set_tls(
        &mut self,
        roots: Option<Pem>,
        client: Option<Identity>,
    ) -> Result<(), String> {
        if roots.is_none() && client.is_none() {
            return Ok(());
        }
        if self.tls_settings().next().is_none() {
            return Err(
                "certificates were given, but the server's URL asks for no encryption: write \
                        rediss:// for redis://, or leave out the certificates"
                    .into(),
            );
        }
        for tls in self.tls_settings() {
            tls.roots = roots.clone().or(tls.roots.take());
            tls.client = client.clone().or(tls.client.take());
        }
        Ok(())
    }
}

/// Shows no password: there is no `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

impl Login {
    /// User and password for AUTH; `None` where there is nothing to log in with.
    ///
    /// A user without a password logs in all the same, with an empty one: otherwise we would be
    /// somebody else than the user who was named.
    pub(crate) fn auth(&self) -> Option<(Option<&str>, &str)> {
        let user = self.user.as_deref().filter(|user| !user.is_empty());
        let password = self.password.as_deref().unwrap_or_default();
        (user.is_some() || !password.is_empty()).then_some((user, password))
    }
}

/// How to encrypt.
#[derive(Clone, Default)]
#[cfg_attr(not(feature = "tls-rustls"), allow(dead_code))]
pub(crate) struct TlsSettings {
    /// The authorities to trust, instead of those that the system trusts.
    pub(crate) roots: Option<Pem>,
    pub(crate) client: Option<Identity>,
    pub(crate) checks: Checks,
    /// The hosts of the URL and its `ssl_server_name`. A certificate for one of them is accepted
    /// at any address: clusters and Sentinels announce IP addresses, which few certificates have.
    pub(crate) names: Arc<[String]>,
}

/// What is checked of the server's certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Checks {
    #[default]
    All,
    /// A trusted authority signed it, for any name.
    AuthorityOnly,
    Nothing,
}

/// Our certificate chain and its key.
#[derive(Clone)]
#[cfg_attr(not(feature = "tls-rustls"), allow(dead_code))]
pub(crate) struct Identity {
    pub(crate) chain: Pem,
    pub(crate) key: Pem,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// A URL without login and parameters.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let database = self.access.database;
        match &self.place {
            Place::Tcp(host) => write!(f, "{}://{host}/{database}", self.access.scheme()),
            Place::Unix(path) => write!(f, "redis+unix://{}?db={database}", path.display()),
        }
    }
}

/// A URL without logins and parameters.
impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |hosts: &[HostPort]| {
            hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
        };
        match self {
            Self::Standalone(address) => address.fmt(f),
            Self::Sentinel { hosts, service, access, .. } => {
                let (scheme, database) = (access.scheme(), access.database);
                write!(f, "{scheme}+sentinel://{}/{service}/{database}", list(hosts))
            }
            Self::Cluster { hosts, access } => {
                write!(f, "{}+cluster://{}/{}", access.scheme(), list(hosts), access.database)
            }
        }
    }
}

impl Access {
    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "rediss" } else { "redis" }
    }
}
