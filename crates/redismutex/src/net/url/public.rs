//! A URL that may be shown and edited, for the advice of the command line.

use super::query::{NAMES_OF_LOGINS, name_of};
use super::unquote_url;
use crate::net::config::{Endpoint, ServerAddress, Topology};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::fmt;

/// The parameters that the address takes over.
const NAMES_IN_ADDRESS: [&str; 4] = ["db", "master_name", "sentinelServiceName", "node"];
const IN_SOCKET_PATH: &AsciiSet = &CONTROLS.add(b' ').add(b'#').add(b'%').add(b'?').add(b'@');
const IN_SERVICE: &AsciiSet = &IN_SOCKET_PATH.add(b'/').add(b'=');

/// A URL with all of its parameters, but without logins.
#[derive(Clone, Debug)]
pub struct PublicUrl {
    address: String,
    /// Each `name=value`, still encoded as the user has written it.
    parameters: Vec<String>,
    is_insecure: bool,
}

impl PublicUrl {
    /// Parses a URL, and reads none of the files that it names.
    ///
    /// # Errors
    /// A message that repeats nothing of the URL.
    pub fn parse(url: &str) -> Result<Self, String> {
        let mut parameters = Vec::new();
        let mut topology = Topology::parse(url)?;
        let database = topology.access_mut().database;
        let address = match &mut topology {
            Topology::Standalone(ServerAddress { endpoint: Endpoint::Unix(path), .. }) => {
                parameters.push(format!("db={database}"));
                let path = path.to_string_lossy();
                format!("redis+unix://{}", utf8_percent_encode(&path, IN_SOCKET_PATH))
            }
            Topology::Sentinel { service, .. } => {
                *service = utf8_percent_encode(service, IN_SERVICE).to_string();
                topology.to_string()
            }
            _ => topology.to_string(),
        };
        let url = unquote_url(url);
        let query = url.split_once('?').map_or("", |(_, query)| query);
        let query = query.split('#').next().unwrap_or_default();
        // In Celery's list, the Sentinels that have a query all have the same one.
        let query = match url.starts_with("sentinel://") {
            true => {
                query.split("sentinel://").next().unwrap_or_default().trim_end_matches([';', ' '])
            }
            false => query,
        };
        let is_kept = |word: &&str| {
            let name = name_of(word);
            !name.is_empty()
                && !NAMES_OF_LOGINS.contains(&name)
                && !NAMES_IN_ADDRESS.contains(&name)
        };
        parameters.extend(query.split('&').filter(is_kept).map(|word| word.replace(' ', "%20")));
        Ok(Self { address, parameters, is_insecure: url.contains("#insecure") })
    }

    /// The value of the parameter `name`, still encoded.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    /// Replaces or removes the parameter `name`. The `value` must need no encoding.
    pub fn set(&mut self, name: &str, value: Option<impl fmt::Display>) {
        self.parameters.retain(|word| name_of(word) != name);
        self.parameters.extend(value.map(|value| format!("{name}={value}")));
    }
}

impl fmt::Display for PublicUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.parameters.is_empty() { "" } else { "?" };
        let fragment = if self.is_insecure { "#insecure" } else { "" };
        write!(f, "{}{separator}{}{fragment}", self.address, self.parameters.join("&"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_logins_are_left_out() {
        for (url, public) in [
            ("'redis://me:s3cret@a/1?expiry=5'", "redis://a:6379/1?expiry=5"),
            (
                "redis://a?pass=s3cret&db=2&client_name=a b%26",
                "redis://a:6379/2?client_name=a%20b%26",
            ),
            (
                "sentinel://:s3cret@a?master_name=x/y&batch=0;sentinel://b",
                "redis+sentinel://a:26379,b:26379/x%2Fy/0?batch=0",
            ),
            (
                "redis-sentinel://a?sentinelServiceName=x&node=b&sentinelPassword=s3cret",
                "redis+sentinel://a:26379,b:26379/x/0",
            ),
            #[cfg(unix)]
            ("unix:///a%3Fb c?db=3&expiry=5", "redis+unix:///a%3Fb%20c?db=3&expiry=5"),
            #[cfg(feature = "tls-rustls-no-provider")]
            ("rediss://a?expiry=5#insecure", "rediss://a:6379/0?expiry=5#insecure"),
        ] {
            assert_eq!(PublicUrl::parse(url).unwrap().to_string(), public);
            assert_eq!(PublicUrl::parse(public).unwrap().to_string(), public);
        }
    }

    #[test]
    fn every_parameter_that_sets_a_login_is_left_out() {
        for name in crate::net::url::query::known_names() {
            let url = format!("redis+sentinel://a/x?{name}=s3cret");
            let Ok(Topology::Sentinel { login, access, .. }) = Topology::parse(&url) else {
                continue;
            };
            let is_login =
                [login, access.login].iter().any(|it| it.user.is_some() || it.password.is_some());
            assert_eq!(NAMES_OF_LOGINS.contains(&name), is_login, "{name}");
        }
    }
}
