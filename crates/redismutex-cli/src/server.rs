//! Which server, and how to reach it: where a URL may come from, and in which order.

mod password;

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::local;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::unstable::{Pem, UrlSummary, split_urls};
use redismutex::{Error, Value};
use redismutex_core::{DEFAULT_EXPIRY, SHORTEST_EXPIRY};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Once, OnceLock};
use std::time::Duration;

/// The variable that is ours alone: commands and hooks get it only if it has no password.
/// REDIS_URL is the command's own as much as ours, and stays.
const VARIABLE: &str = "REDISMUTEX_URL";
const VARIABLES: [&str; 2] = [VARIABLE, "REDIS_URL"];
/// Takes the place of a REDISMUTEX_URL that was withheld, and has its addresses without the login.
const WITHHELD: &str = "REDISMUTEX_URL_WITHHELD";

const NO_SERVER: &str = "which server? Choose one:
  --url redis://HOST:6379/0              for this command
  export REDISMUTEX_URL=redis://HOST/0   for all (REDIS_URL is read, too)
  --local                                a private server on this machine, started if need be";

const PASSWORD_SHOWN: &str = "everybody could read the password in --url with ps: put the URL into the variable \
                              REDISMUTEX_URL, which ps does not show and which is kept from the command, or the \
                              password into a file: --password-file";

const URL_WITHHELD: &str = "an outer redismutex withheld REDISMUTEX_URL, because it has a password, and REDIS_URL \
                            does not name the same server. Take the password out of the URL and give both calls \
                            --password-file, or set REDISMUTEX_URL again for this one";

/// The URLs of the servers to use: one, or several that vote.
struct Urls {
    /// The option or variable that they came from.
    origin: &'static str,
    urls: Vec<String>,
    summaries: Vec<UrlSummary>,
}

impl Urls {
    /// What is configured is used or fails: there is no falling back to another server.
    fn of(args: &ServerArgs) -> Result<Self, Failure> {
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
        found.ok_or_else(|| Failure::usage(NO_SERVER))
    }

    /// `None` if the variable is unset or empty.
    fn of_variable(name: &'static str) -> Option<Result<Self, Failure>> {
        let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
        Some(match value.to_str() {
            Some(value) => Self::parse(name, split_urls(value)),
            None => Err(Failure::usage(format!("{name} is not UTF-8"))),
        })
    }

    fn parse(origin: &'static str, urls: Vec<String>) -> Result<Self, Failure> {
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

    /// `expiry`, or `longest_lease` where that is shorter.
    fn allowed(&self, expiry: Duration) -> Duration {
        let longest = self.summaries.iter().filter_map(|url| url.deployment.longest_lease);
        longest.fold(expiry, Duration::min).max(SHORTEST_EXPIRY)
    }

    /// A builder that knows the URLs alone.
    fn builder(&self) -> Builder {
        let mut urls = self.urls.iter();
        let first = RedisMutex::builder(urls.next().cloned().unwrap_or_default());
        urls.fold(first, Builder::node).expiry(self.allowed(DEFAULT_EXPIRY))
    }

    /// A builder that knows the files of the options, too.
    fn configured(&self, args: &ServerArgs) -> Result<Builder, Failure> {
        let (roots, client) = pem_files(args)?;
        let option = if roots.is_some() { "--ca-file" } else { "--cert-file" };
        let has_files = roots.is_some() || client.is_some();
        if has_files && !self.summaries.iter().all(|url| url.is_encrypted) {
            let origin = self.origin;
            let message = format!("{option} needs TLS: write rediss:// for redis:// in {origin}");
            return Err(Failure::usage(message));
        }
        let builder = self.builder().tls_pem(roots, client);
        if let Err(error @ Error::Config { .. }) = builder.clone().build() {
            // An error about a file of ours begins with its option.
            let message = error.to_string();
            return Err(Failure::usage(match message.starts_with("--") {
                true => message,
                false => format!("{}: {message}", self.origin),
            }));
        }
        match &args.password_file {
            Some(file) => password::from_file(builder, file),
            None => Ok(builder),
        }
    }
}

/// The authorities, and our certificate with its key.
type PemFiles = (Option<Pem>, Option<(Pem, Pem)>);

/// Opens the files once for the process, as they may be pipes.
fn pem_files(args: &ServerArgs) -> Result<PemFiles, Failure> {
    static FILES: OnceLock<Result<PemFiles, String>> = OnceLock::new();
    let open = |option, file: &Option<PathBuf>| {
        file.as_ref().map(|file| Pem::open(option, file)).transpose()
    };
    let files = FILES.get_or_init(|| {
        let roots = open("--ca-file", &args.ca_file)?;
        let chain = open("--cert-file", &args.cert_file)?;
        Ok((roots, chain.zip(open("--key-file", &args.key_file)?)))
    });
    files.clone().map_err(Failure::usage)
}

/// Earlier releases preferred the variables to --local, so a script may mean either server.
fn warn_of_ignored_variable(local: &Urls) {
    static WARNED: Once = Once::new();
    let set = VARIABLES.into_iter().find_map(|name| Some((name, Urls::of_variable(name)?)));
    if let Some((name, urls)) = set
        && !urls.is_ok_and(|urls| urls.addresses() == local.addresses())
    {
        WARNED.call_once(|| {
            local::warn(&format!(
                "--local ignores {name}: this lock excludes nobody who uses that server. Leave out \
                 --local, or unset the variable"
            ));
        });
    }
}

/// Keeps a REDISMUTEX_URL with a password from `command`. A redismutex that it runs is told so, or
/// it would take its locks at the server of REDIS_URL.
pub(crate) fn withhold_password(command: &mut Command) {
    let addresses = match Urls::of_variable(VARIABLE) {
        None => return,
        Some(Ok(urls)) if !urls.has_password() => return,
        Some(Ok(urls)) => urls.addresses(),
        // It may have one, too.
        Some(Err(_)) => String::new(),
    };
    command.env_remove(VARIABLE).env(WITHHELD, addresses);
}

/// `expiry`, or `longest_lease` of the URLs where that is shorter.
pub(crate) fn allowed(args: &ServerArgs, expiry: Duration) -> Duration {
    // The URL of the private server says nothing about it, and this must not start that server.
    if args.local && args.url.is_empty() {
        return expiry;
    }
    // What is wrong with the URLs is told when they are used.
    Urls::of(args).map_or(expiry, |urls| urls.allowed(expiry))
}

/// How many replicas have to acknowledge a lease, by the URLs.
pub(crate) fn acknowledged_by(args: &ServerArgs) -> Result<u32, Failure> {
    let urls = Urls::of(args)?;
    Ok(urls.summaries.iter().filter_map(|url| url.deployment.acknowledged_by).min().unwrap_or(0))
}

/// The builder of a mutex with all options about the server. `expiry`: that of --expiry.
pub(crate) fn builder(args: &ServerArgs, expiry: Duration) -> Result<Builder, Failure> {
    let urls = Urls::of(args)?;
    let builder = urls.configured(args)?.expiry(expiry);
    if expiry > urls.allowed(expiry)
        && let Err(error @ Error::Config { .. }) = builder.clone().build()
    {
        return Err(Failure::usage(format!("--expiry: {error}")));
    }
    Ok(builder)
}

/// The same for commands that look at locks.
pub(crate) fn looker(args: &ServerArgs) -> Result<Builder, Failure> {
    Urls::of(args)?.configured(args)
}

/// The same for each of several servers that vote.
pub(crate) fn voters(args: &ServerArgs) -> Result<Vec<Builder>, Failure> {
    let Urls { origin, urls, .. } = Urls::of(args)?;
    urls.into_iter().map(|url| Urls::parse(origin, vec![url])?.configured(args)).collect()
}

/// A mutex that is connected, for commands that only look; or, within seconds, that there is no
/// answer.
pub(crate) fn connect(args: &ServerArgs) -> Result<RedisMutex, Failure> {
    let mutex = looker(args)?.build()?;
    mutex.servers()?;
    Ok(mutex)
}

/// One plain command to the server, or to the first of a cluster.
pub(crate) fn command(mutex: &RedisMutex, words: &[&[u8]]) -> Result<Value, Error> {
    mutex.servers()?.swap_remove(0).command(words)
}
