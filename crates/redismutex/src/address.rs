//! The servers of a mutex, built from the fields of a configuration.
//!
//! An [`Address`] becomes a URL, so that both pass the same checks.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use std::fmt;
use std::net::Ipv6Addr;
use std::path::PathBuf;

const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/');

/// Where the servers are and how to log in, for a configuration that has fields instead of a URL.
/// Pass it to [`RedisMutex::builder_for`](crate::RedisMutex::builder_for).
///
/// A host is `host`, `host:port` or `redis://host:port`. With `rediss://`, it turns on TLS. Names
/// and passwords need no escaping. Mistakes are reported when the mutex is built, and `Debug` shows
/// no password.
///
/// ```
/// use redismutex::{Address, RedisMutex};
///
/// let address = Address::sentinel(["a:26379", "redis://b:26379"], "locks")
///     .database(2)
///     .login("app", "p@ss/word")
///     .sentinel_login(None, "other");
/// let mutex = RedisMutex::builder_for(&address).build()?;
/// assert_eq!(mutex.address(), "redis+sentinel://a:26379,b:26379/locks/2");
/// # Ok::<(), redismutex::Error>(())
/// ```
#[derive(Clone)]
#[must_use]
pub struct Address {
    kind: Kind,
    hosts: Vec<String>,
    port: Option<u16>,
    database: u32,
    login: Login,
    sentinel_login: Login,
    tls: Option<bool>,
    sentinel_tls: Option<bool>,
}

#[derive(Clone)]
enum Kind {
    Single,
    Sentinel { service: String },
    Cluster,
    Unix { path: PathBuf },
}

/// An empty field is not set, as in a URL.
#[derive(Clone, Default)]
struct Login {
    user: String,
    password: String,
}

impl Login {
    fn new(user: Option<&str>, password: Option<&str>) -> Self {
        Self {
            user: user.unwrap_or_default().into(),
            password: password.unwrap_or_default().into(),
        }
    }

    fn parameters(&self, prefix: &str) -> String {
        let Self { user, password } = self;
        format!("&{prefix}username={}&{prefix}password={}", escaped(user), escaped(password))
    }
}

impl Address {
    /// One server, or a managed service behind one address.
    pub fn single(host: impl AsRef<str>) -> Self {
        Self::new(Kind::Single, [host])
    }

    /// The primary that the Sentinels at `hosts` monitor under the name `service`.
    pub fn sentinel(
        hosts: impl IntoIterator<Item = impl AsRef<str>>,
        service: impl Into<String>,
    ) -> Self {
        Self::new(Kind::Sentinel { service: service.into() }, hosts)
    }

    /// The cluster of which `hosts` are some nodes.
    pub fn cluster(hosts: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::new(Kind::Cluster, hosts)
    }

    /// One server at a Unix socket, whose `path` must be absolute.
    pub fn unix(path: impl Into<PathBuf>) -> Self {
        Self::new(Kind::Unix { path: path.into() }, [""; 0])
    }

    fn new(kind: Kind, hosts: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self {
            kind,
            hosts: hosts.into_iter().map(|host| host.as_ref().trim().to_owned()).collect(),
            port: None,
            database: 0,
            login: Login::default(),
            sentinel_login: Login::default(),
            tls: None,
            sentinel_tls: None,
        }
    }

    /// The port of each host that names none; 6379 unless set, or 26379 for Sentinels.
    pub fn port(self, port: u16) -> Self {
        Self { port: Some(port), ..self }
    }

    /// The number of the database; 0 unless set.
    pub fn database(self, database: u32) -> Self {
        Self { database, ..self }
    }

    /// The login at the servers that hold the locks. Each part may be `None`.
    pub fn login<'a>(
        self,
        user: impl Into<Option<&'a str>>,
        password: impl Into<Option<&'a str>>,
    ) -> Self {
        Self { login: Login::new(user.into(), password.into()), ..self }
    }

    /// The login at the Sentinels, which never get that of the servers. Each part may be `None`.
    pub fn sentinel_login<'a>(
        self,
        user: impl Into<Option<&'a str>>,
        password: impl Into<Option<&'a str>>,
    ) -> Self {
        Self { sentinel_login: Login::new(user.into(), password.into()), ..self }
    }

    /// Whether the servers that hold the locks use TLS. Unless set, they do if a host begins with
    /// `rediss://`. TLS needs the feature `tls-rustls` or `tls-rustls-no-provider`.
    pub fn tls(self, tls: bool) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Whether the Sentinels use TLS. Unless set, they do if the servers do, or if a host begins
    /// with `rediss://`.
    pub fn sentinel_tls(self, tls: bool) -> Self {
        Self { sentinel_tls: Some(tls), ..self }
    }

    /// The URL, with the passwords. The error repeats no field, which may hold a password by
    /// mistake.
    pub(crate) fn to_url(&self) -> Result<String, String> {
        let logins = self.login.parameters("") + &self.sentinel_login.parameters("sentinel_");
        let url = self.url_without_logins().map_err(|why| format!("invalid address: {why}"))?;
        Ok(url + &logins)
    }

    fn url_without_logins(&self) -> Result<String, &'static str> {
        let hosts = self.hosts.iter().map(|host| Host::parse(host, self.port));
        let hosts = hosts.collect::<Result<Vec<_>, _>>()?;
        let asks_for_tls = hosts.iter().any(|host| host.asks_for_tls);
        let is_sentinel = matches!(self.kind, Kind::Sentinel { .. });
        let tls_of_hosts = if is_sentinel { self.sentinel_tls } else { self.tls };
        if asks_for_tls && tls_of_hosts == Some(false) {
            return Err("a host begins with rediss://, but TLS is turned off: change one of them");
        }
        let tls = self.tls.unwrap_or(asks_for_tls);
        let scheme = if tls { "rediss" } else { "redis" };
        let hosts = hosts.iter().map(|host| &*host.authority).collect::<Vec<_>>().join(",");
        let place = match &self.kind {
            Kind::Single => format!("{scheme}://{hosts}"),
            Kind::Cluster => format!("{scheme}+cluster://{hosts}"),
            Kind::Sentinel { service } => {
                format!("{scheme}+sentinel://{hosts}/{}", escaped(service))
            }
            Kind::Unix { .. } if tls => return Err("a Unix socket has no TLS: turn that off"),
            Kind::Unix { path } => {
                let path = path.as_os_str().as_encoded_bytes();
                if !path.starts_with(b"/") {
                    return Err("the path of a socket must begin with a slash");
                }
                format!("redis+unix://{}", percent_encode(path, ESCAPED_IN_PATH))
            }
        };
        let sentinel_tls = match self.sentinel_tls {
            _ if !is_sentinel => self.sentinel_tls.filter(|tls| *tls),
            chosen => Some(chosen.unwrap_or(tls || asks_for_tls)),
        };
        let sentinel_tls = sentinel_tls.map(|tls| format!("&sentinel_ssl={tls}"));
        Ok(format!("{place}?db={}{}", self.database, sentinel_tls.unwrap_or_default()))
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A host that does not parse may be a password.
        let parsed = self.to_url().and_then(|url| crate::net::config::Topology::parse(&url));
        write!(f, "Address({})", parsed.map_or_else(|why| why, |servers| servers.to_string()))
    }
}

/// One host, as it stands in a URL.
struct Host {
    authority: String,
    asks_for_tls: bool,
}

impl Host {
    fn parse(text: &str, default_port: Option<u16>) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("redis", text));
        let asks_for_tls = match &*scheme.to_ascii_lowercase() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => {
                return Err(
                    "a host must be host, host:port, redis://host:port or rediss://host:port",
                );
            }
        };
        let rest = rest.trim_suffix('/');
        if rest.contains(['@', '/', '?', '#', ',']) {
            return Err("a host has more than a name and a port: set the login and the database \
                        with their methods, and give each host separately");
        }
        let is_bare_ipv6 = rest.split('%').next().is_some_and(|it| it.parse::<Ipv6Addr>().is_ok());
        let host =
            if is_bare_ipv6 { format!("[{}]", rest.replacen('%', "%25", 1)) } else { rest.into() };
        let has_port = !host.ends_with(']') && host.contains(':');
        let authority = match default_port {
            Some(port) if !has_port => format!("{host}:{port}"),
            _ => host,
        };
        Ok(Self { authority, asks_for_tls })
    }
}

fn escaped(text: &str) -> impl fmt::Display {
    percent_encode(text.as_bytes(), NON_ALPHANUMERIC)
}

#[cfg(test)]
mod tests;
