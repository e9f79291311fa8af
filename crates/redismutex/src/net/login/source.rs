//! Where the logins of a mutex come from, and the hint that a refused one gets.

use crate::net::config::AccessConfig;
use redismutex_core::protocol::Fault;
use std::time::Duration;

const REMEDY_FOR_URL: &str = "check the login in the URL: USER:PASSWORD@ or :PASSWORD@";
/// What to use instead of a URL, which cannot carry a token.
pub(crate) const REMEDY_FOR_TOKEN: &str = "to log in by token, pass a client with a \
                                           credential_provider in Python, set credentials in Rust, \
                                           or use --password-command";

/// What is behind the callback of `Builder::credentials`. It decides whether connections share a
/// fetch, and which hint a refused login gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LoginSource {
    /// The user's callback, or the credential provider of a Python client.
    #[default]
    Callback,
    /// `--password-file`, which is read for each connection.
    File,
    /// `--password-command`.
    Command {
        /// How long its first answer has taken, which the command line fetches ahead.
        took_ahead: Duration,
    },
    /// The user and the password of a Python client, which never change.
    Fixed,
}

impl LoginSource {
    /// For how long the source had worked on its first answer before the mutex asked for it.
    pub(super) fn head_start(self) -> Duration {
        match self {
            Self::Command { took_ahead } => took_ahead,
            Self::Callback | Self::File | Self::Fixed => Duration::ZERO,
        }
    }
}

/// Makes the hint of a refused login name its source.
pub(crate) fn with_login_hint(fault: Fault, access: &AccessConfig) -> Fault {
    let Some(fetcher) = &access.credentials else {
        return match access.url_login_hint {
            Some(remedy) => fault.with_remedy_of_login(remedy),
            None => fault.with_remedy_of_login(&format!("{REMEDY_FOR_URL}; {REMEDY_FOR_TOKEN}")),
        };
    };
    let remedy = match fetcher.source {
        LoginSource::Callback => {
            "check the user and the token that the credential provider or the credentials callback \
             returns"
        }
        LoginSource::File => "check the password file of --password-file, and the user in the URL",
        LoginSource::Command { .. } => {
            "check what --password-command prints, and the user in the URL"
        }
        LoginSource::Fixed => return fault,
    };
    fault.with_remedy_of_login(remedy)
}
