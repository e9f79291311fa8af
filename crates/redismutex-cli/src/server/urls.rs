//! Chooses the server URLs from `--url`, `--local` and the environment, in that order.

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::{local, report};
use redismutex::unstable::{UrlSummary, split_urls};
use redismutex_core::{Deployment, SHORTEST_EXPIRY};
use std::process::Command;
use std::sync::Once;
use std::time::Duration;

/// Commands and hooks inherit this variable only if it has no password. They always inherit
/// REDIS_URL, which they may need themselves.
const VARIABLE: &str = "REDISMUTEX_URL";
const VARIABLES: [&str; 2] = [VARIABLE, "REDIS_URL"];
/// If REDISMUTEX_URL has a password, commands get this variable instead, with only the addresses.
const WITHHELD: &str = "REDISMUTEX_URL_WITHHELD";

const PASSWORD_SHOWN: &str = "every user could read the password in --url with ps: put the URL into the variable \
                              REDISMUTEX_URL, which ps does not show and which is kept from the command, or the \
                              password into a file: --password-file";

const URL_WITHHELD: &str = "an outer redismutex withheld REDISMUTEX_URL, because it has a password, and REDIS_URL \
                            does not name the same server. Take the password out of the URL and give both calls \
                            --password-file, or set REDISMUTEX_URL again for this one";

/// The URL of one server, or the URLs of a quorum.
pub(super) struct ServerUrls {
    /// The option or variable that supplied the URLs.
    pub(super) origin: &'static str,
    pub(super) urls: Vec<String>,
    pub(super) summaries: Vec<UrlSummary>,
}

impl ServerUrls {
    /// Uses the first source that is set. If its URL is invalid, the next source is not tried.
    pub(super) fn of(args: &ServerArgs) -> Result<Self, Failure> {
        if let Some(option) = args.password_command_conflict() {
            return Err(Failure::usage(format!("--password-command cannot be used with {option}")));
        }
        if !args.url.is_empty() {
            let urls = Self::parse("--url", args.url.clone())?;
            return if urls.has_password() {
                Err(Failure::usage(PASSWORD_SHOWN))
            } else {
                Ok(urls)
            };
        }
        if args.local {
            let urls = Self::parse("--local", vec![local::ensure()?])?;
            warn_of_ignored_variable(&urls);
            return Ok(urls);
        }
        let found = VARIABLES.into_iter().find_map(Self::of_variable).transpose()?;
        let is_withheld = |addresses| {
            found.as_ref().is_none_or(|it| it.origin != VARIABLE && addresses != *it.addresses())
        };
        if std::env::var_os(WITHHELD).is_some_and(is_withheld) {
            return Err(Failure::usage(URL_WITHHELD));
        }
        found.ok_or_else(|| Failure::usage(crate::message::NO_SERVER))
    }

    /// `None` if the variable is unset or empty.
    fn of_variable(name: &'static str) -> Option<Result<Self, Failure>> {
        let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
        Some(match value.to_str() {
            Some(value) => Self::parse(name, split_urls(value)),
            None => Err(Failure::usage(format!("{name} is not UTF-8"))),
        })
    }

    pub(super) fn parse(origin: &'static str, urls: Vec<String>) -> Result<Self, Failure> {
        let summarize = |(url, number): (&String, usize)| {
            let which = if urls.len() > 1 { format!(" (URL {number})") } else { String::new() };
            UrlSummary::parse(url).map_err(|why| Failure::usage(format!("{origin}{which}: {why}")))
        };
        let summaries = urls.iter().zip(1..).map(summarize).collect::<Result<_, _>>()?;
        Ok(Self { origin, urls, summaries })
    }

    fn has_password(&self) -> bool {
        self.summaries.iter().any(|url| url.has_password)
    }

    fn addresses(&self) -> String {
        self.summaries.iter().map(|url| &*url.address).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn default_expiry(&self, usual: Duration) -> Duration {
        let urls: Vec<_> = self.summaries.iter().map(|url| url.deployment).collect();
        Deployment::default_expiry(&urls, usual).max(SHORTEST_EXPIRY)
    }
}

/// The warning for a quorum in which only some URLs ask for a protection.
pub(crate) fn protection_warning(args: &ServerArgs) -> Option<String> {
    // `ServerUrls::of` would start the private server.
    if args.is_local() {
        return None;
    }
    let ServerUrls { origin, summaries, .. } = ServerUrls::of(args).ok()?;
    let urls: Vec<_> = summaries.iter().map(|url| url.deployment).collect();
    Some(format!("{origin}: {}", Deployment::uneven_protection(&urls)?))
}

/// Warns if a variable names another server, whose clients `--local` does not exclude.
fn warn_of_ignored_variable(local: &ServerUrls) {
    static WARNED: Once = Once::new();
    let set = VARIABLES.into_iter().find_map(|name| Some((name, ServerUrls::of_variable(name)?)));
    if let Some((name, urls)) = set
        && !urls.is_ok_and(|urls| urls.addresses() == local.addresses())
    {
        let message = format!(
            "--local ignores {name}: this lock does not exclude the clients of that server. Leave out \
             --local, or unset the variable"
        );
        WARNED.call_once(|| report::warn(&message, false));
    }
}

/// Removes a REDISMUTEX_URL with a password from `command`'s environment. Sets [`WITHHELD`], so
/// that a nested redismutex does not fall back to a different server in REDIS_URL.
pub(crate) fn withhold_password(command: &mut Command) {
    let addresses = match ServerUrls::of_variable(VARIABLE) {
        None => return,
        Some(Ok(urls)) if !urls.has_password() => return,
        Some(Ok(urls)) => urls.addresses(),
        // An invalid URL may hold a password too.
        Some(Err(_)) => String::new(),
    };
    command.env_remove(VARIABLE).env(WITHHELD, addresses);
}
