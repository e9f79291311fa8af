//! Builds a mutex from the server options: URLs, TLS files and the source of the password.

pub(crate) mod lasting_refusal;
mod password;
pub(crate) mod password_command;
pub(crate) mod refused_login;
pub(crate) mod shard;
pub(crate) mod slots;
mod urls;

pub(crate) use urls::{protection_warning, withhold_password};

use crate::args::ServerArgs;
use crate::exit::Failure;
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::unstable::{Pem, PublicUrl, UrlSummary, for_inspection};
use redismutex_core::{AfterFailover, Deployment};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use urls::ServerUrls;

/// The CA certificates, and the client certificate with its key.
type PemFiles = (Option<Pem>, Option<(Pem, Pem)>);

/// Opens the TLS files only once per process, because a pipe cannot be read twice.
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

/// The lease without `--expiry`: that of the URLs, or else `usual` within their `longest_lease`.
pub(crate) fn default_expiry(args: &ServerArgs, usual: Duration) -> Duration {
    // `--local` has no limit. Return early, as `ServerUrls::of` would start the private server.
    if args.is_local() {
        return usual;
    }
    // Invalid URLs are reported when they are used.
    ServerUrls::of(args).map_or(usual, |urls| urls.default_expiry(usual))
}

/// The builder for commands that take a lock with this `--expiry`.
pub(crate) fn builder(args: &ServerArgs, expiry: Duration) -> Result<Builder, Failure> {
    Ok(builder_for(&ServerUrls::of(args)?, args)?.expiry(expiry))
}

/// The builder for commands that only inspect locks.
pub(crate) fn inspection_builder(args: &ServerArgs) -> Result<Builder, Failure> {
    builder_for(&ServerUrls::of(args)?, args).map(for_inspection)
}

/// The URL of each voter, without its secrets.
pub(crate) fn summaries(args: &ServerArgs) -> Result<Vec<UrlSummary>, Failure> {
    Ok(ServerUrls::of(args)?.summaries)
}

/// The URL of each voter with all its parameters, but without its logins.
pub(crate) fn public_urls(args: &ServerArgs) -> Result<Vec<PublicUrl>, Failure> {
    let urls = ServerUrls::of(args)?.urls;
    urls.iter().map(|url| PublicUrl::parse(url).map_err(Failure::usage)).collect()
}

/// The failover settings in the URLs. In a quorum, the first URL that has a setting decides.
pub(crate) fn deployment(args: &ServerArgs) -> Result<Deployment, Failure> {
    Ok(summaries(args)?.iter().fold(Deployment::default(), |all, url| all.or(url.deployment)))
}

/// Whether a client with this URL takes free locks during a pause that other clients have begun.
pub(crate) fn is_pause_skipped(args: &ServerArgs) -> bool {
    // The private server's URL has no settings, and a report must not start that server.
    if args.is_local() {
        return false;
    }
    deployment(args).is_ok_and(|it| it.after_failover == Some(AfterFailover::GrantAtOnce))
}

/// An inspection builder for each server of a quorum, to ask that server alone.
pub(crate) fn voter_builders(args: &ServerArgs) -> Result<Vec<Builder>, Failure> {
    let ServerUrls { origin, urls, .. } = ServerUrls::of(args)?;
    let voter = |url| builder_for(&ServerUrls::parse(origin, vec![url])?, args).map(for_inspection);
    urls.into_iter().map(voter).collect()
}

/// Like [`connect_quietly`], but warns if the URL reaches only a part of the locks.
pub(crate) fn connect(args: &ServerArgs) -> Result<RedisMutex, Failure> {
    connect_quietly(args).inspect(shard::warn)
}

/// Connects for inspection. Fails within seconds if the server is unreachable.
pub(crate) fn connect_quietly(args: &ServerArgs) -> Result<RedisMutex, Failure> {
    connect_with(inspection_builder(args)?, args)
}

/// Like [`connect_quietly`], with the settings of `builder`.
pub(crate) fn connect_with(builder: Builder, args: &ServerArgs) -> Result<RedisMutex, Failure> {
    let mutex = build_with_login(builder, args)?;
    // Listing the servers is what connects.
    mutex.servers()?;
    crate::releases::watch(&mutex);
    Ok(mutex)
}

/// Builds a mutex that is about to connect. Its first connection need not wait for a slow
/// `--password-command`.
pub(crate) fn build_with_login(builder: Builder, args: &ServerArgs) -> Result<RedisMutex, Error> {
    builder.build().inspect(|_| fetch_login_ahead(args))
}

/// Runs `--password-command` for the next connection, unless the options are invalid.
pub(crate) fn fetch_login_ahead(args: &ServerArgs) {
    if let Some(line) = &args.password_command
        && ServerUrls::of(args).is_ok()
    {
        password_command::fetch_ahead(line);
    }
}

fn builder_for(urls: &ServerUrls, args: &ServerArgs) -> Result<Builder, Failure> {
    let (roots, client) = pem_files(args)?;
    let option = if roots.is_some() { "--ca-file" } else { "--cert-file" };
    let has_files = roots.is_some() || client.is_some();
    if has_files && !urls.summaries.iter().all(|url| url.is_encrypted) {
        let origin = urls.origin;
        let message = format!("{option} needs TLS: write rediss:// for redis:// in {origin}");
        return Err(Failure::usage(message));
    }
    let mut nodes = urls.urls.iter();
    let first = RedisMutex::builder(nodes.next().cloned().unwrap_or_default());
    let builder = nodes.fold(first, Builder::node).tls_pem(roots, client);
    // A trial build turns a wrong setting into a usage error. It is not repeated once it has
    // passed: a TLS file may be wrong during a rotation, which a service must take for an outage.
    static WAS_VALID: AtomicBool = AtomicBool::new(false);
    if !WAS_VALID.load(Ordering::Relaxed)
        && let Err(error @ Error::Config { .. }) = builder.clone().build()
    {
        // An error about a TLS file or a variable already begins with the option or the variable.
        let message = error.to_string();
        let is_named = message.starts_with("--") || message.starts_with("REDISMUTEX_");
        let message = if is_named { message } else { format!("{}: {message}", urls.origin) };
        return Err(Failure::usage(message));
    }
    WAS_VALID.store(true, Ordering::Relaxed);
    match (&args.password_file, &args.password_command) {
        (Some(file), _) => password::from_file(builder, file),
        (None, Some(line)) => Ok(password_command::from_command(builder, line)),
        (None, None) => Ok(builder),
    }
}
