//! A name for a test's server by which a client takes it for one on another host.

/// `url` with another spelling of the loopback address, which the resolver reads without DNS.
pub(crate) fn remote(url: impl AsRef<str>) -> String {
    url.as_ref().replace("127.0.0.1", "127.1")
}
