//! Which server, and how to reach it.
//!
//! Knows where a URL may come from and in which order. Must not know what it is for.

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::local;
use nix::unistd::{AccessFlags, access};
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{Error, Value};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The variable that is ours alone: the command that we run finds it only where no password is in
/// it. REDIS_URL is the command's own as much as ours, and stays.
pub(crate) const VARIABLE: &str = "REDISMUTEX_URL";
const VARIABLES: [&str; 2] = [VARIABLE, "REDIS_URL"];

/// The library's own, for commands that take no lock or only for a moment.
const EXPIRY: Duration = Duration::from_secs(7);
/// The library takes none that is shorter.
const SHORTEST_EXPIRY: Duration = Duration::from_millis(10);

const NO_SERVER: &str = "which server? Choose one:
  --url redis://HOST:6379/0              for this command
  export REDISMUTEX_URL=redis://HOST/0   for all (REDIS_URL is read, too)
  --local                                a private server on this machine, started if need be";

const PASSWORD_SHOWN: &str = "everybody could read the password in --url with ps: put the URL into the variable \
                              REDISMUTEX_URL, which ps does not show and which is kept from the command, or the \
                              password into a file: --password-file";

/// The URLs of the servers to use, and what named them. What is configured is used or fails: there
/// is no falling back to another.
fn urls(args: &ServerArgs) -> Result<(&'static str, Vec<String>), Failure> {
    if !args.url.is_empty() {
        if args.url.iter().any(|url| has_password(url)) {
            return Err(Failure::usage(PASSWORD_SHOWN));
        }
        return Ok(("--url", args.url.clone()));
    }
    if args.local {
        return Ok(("--local", vec![local::ensure()?]));
    }
    for name in VARIABLES {
        match std::env::var(name) {
            Ok(urls) if !urls.is_empty() => return Ok((name, separate(&urls))),
            Err(std::env::VarError::NotUnicode(_)) => {
                return Err(Failure::usage(format!("{name} is not a URL")));
            }
            _ => {}
        }
    }
    Err(Failure::usage(NO_SERVER))
}

/// The URLs of a variable: several independent servers stand there with spaces between them. The
/// path of a socket may have spaces, too.
fn separate(urls: &str) -> Vec<String> {
    let words = urls.split_whitespace();
    match words.clone().all(|word| word.contains("://")) {
        true => words.map(str::to_owned).collect(),
        false => vec![urls.to_owned()],
    }
}

/// `expiry`, or `longest_lease` of the URLs where that is shorter.
pub(crate) fn allowed(args: &ServerArgs, expiry: Duration) -> Duration {
    // The URL of the private server says nothing about it, and this must not start that server.
    if args.local && args.url.is_empty() {
        return expiry;
    }
    // What is wrong with the URLs is told when they are used.
    urls(args).map_or(expiry, |(_, urls)| allowed_by(&urls, expiry))
}

/// How many replicas have to acknowledge a lease, by the URLs.
pub(crate) fn acknowledged_by(args: &ServerArgs) -> Result<u32, Failure> {
    let (_, urls) = urls(args)?;
    Ok(parameters(&urls, "acknowledged_by=").filter_map(|it| it.parse().ok()).min().unwrap_or(0))
}

/// The values of one parameter in all URLs. `name` ends with its equals sign.
fn parameters<'a>(urls: &'a [String], name: &'a str) -> impl Iterator<Item = &'a str> {
    urls.iter().flat_map(|url| url.split(['?', '&'])).filter_map(move |it| it.strip_prefix(name))
}

fn allowed_by(urls: &[String], expiry: Duration) -> Duration {
    let longest = parameters(urls, "longest_lease=").filter_map(|it| it.parse().ok());
    let longest = longest.filter_map(|seconds| Duration::try_from_secs_f64(seconds).ok());
    longest.fold(expiry, Duration::min).max(SHORTEST_EXPIRY)
}

/// The builder of a mutex with all options about the server. `expiry`: that of --expiry.
pub(crate) fn builder(args: &ServerArgs, expiry: Duration) -> Result<Builder, Failure> {
    let (named_by, urls) = urls(args)?;
    let builder = configured(args, named_by, &urls)?;
    if expiry > allowed_by(&urls, expiry) {
        check(of_urls(&urls, "").expiry(expiry), "--expiry")?;
    }
    Ok(builder.expiry(expiry))
}

/// The same for commands that look at locks.
pub(crate) fn looker(args: &ServerArgs) -> Result<Builder, Failure> {
    let (named_by, urls) = urls(args)?;
    configured(args, named_by, &urls)
}

/// The same for each of several servers that vote.
pub(crate) fn voters(args: &ServerArgs) -> Result<Vec<Builder>, Failure> {
    let (named_by, urls) = urls(args)?;
    urls.chunks(1).map(|url| configured(args, named_by, url)).collect()
}

fn configured(args: &ServerArgs, named_by: &str, urls: &[String]) -> Result<Builder, Failure> {
    let expiry = allowed_by(urls, EXPIRY);
    check(of_urls(urls, "").expiry(expiry), named_by)?;
    let mut builder = of_urls(urls, &renewable(args)).expiry(expiry);
    if let Some(file) = args.password_file.clone() {
        // Not read here: it may be a pipe, which tells the password once.
        access(&file, AccessFlags::R_OK)
            .map_err(|error| unreadable("--password-file", &file, error.desc()))?;
        if file.is_dir() {
            return Err(unreadable("--password-file", &file, "it is a directory"));
        }
        let told: Mutex<Option<String>> = Mutex::new(None);
        builder = builder.credentials(move || {
            // Several servers may ask at once.
            let mut told = told.lock().unwrap_or_else(PoisonError::into_inner);
            let is_again = told.is_some() && !file.is_file();
            let read = if is_again { read_again(&file) } else { std::fs::read_to_string(&file) };
            let read =
                read.map_err(|error| format!("--password-file {}: {error}", file.display()))?;
            let password = read.trim_end_matches(['\r', '\n']).to_owned();
            // Most pipes tell it once.
            let password = match told.take() {
                Some(before) if is_again && password.is_empty() => before,
                _ => password,
            };
            *told = Some(password.clone());
            Ok((None, Some(password)))
        });
    }
    let ca = args.ca_file.as_ref().map(|file| read_pem("--ca-file", file, "CERTIFICATE"));
    let chain = args.cert_file.as_ref().map(|file| read_pem("--cert-file", file, "CERTIFICATE"));
    let key = args.key_file.as_ref().map(|file| read_pem("--key-file", file, "PRIVATE KEY"));
    let (ca, chain, key) = (ca.transpose()?, chain.transpose()?, key.transpose()?);
    // The URL alone was right: it does not ask for encryption.
    let named_by = if ca.is_some() { "--ca-file" } else { "--cert-file" };
    check(of_urls(urls, &renewable(args)).expiry(expiry), named_by)?;
    if !is_renewable(args) {
        builder = ca.into_iter().fold(builder, Builder::tls_roots);
        builder =
            chain.zip(key).into_iter().fold(builder, |it, (chain, key)| it.tls_client(chain, key));
    }
    Ok(builder)
}

/// How long a pipe that told the password may take to tell it again: 200 ms.
const PIPE_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };

/// What a pipe has to say now: it may be nothing, which is not waited for.
fn read_again(file: &Path) -> std::io::Result<String> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut pipe = File::from(rustix::fs::open(file, flags, Mode::empty())?);
    poll(&mut [PollFd::new(&pipe, PollFlags::IN)], Some(&PIPE_TIMEOUT))?;
    let mut said = [0; 4096];
    let length = match pipe.read(&mut said) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
        read => read?,
    };
    Ok(String::from_utf8_lossy(&said[..length]).into_owned())
}

/// Nobody is asked yet: what is wrong now was typed wrong, in what `named_by` says.
fn check(builder: Builder, named_by: &str) -> Result<(), Failure> {
    match builder.build() {
        Err(error @ Error::Config { .. }) => Err(Failure::usage(format!("{named_by}: {error}"))),
        _ => Ok(()),
    }
}

/// The first server, and the others that vote with it.
fn of_urls(urls: &[String], parameters: &str) -> Builder {
    let mut urls = urls.iter().map(|url| with(url, parameters));
    let first = RedisMutex::builder(urls.next().unwrap_or_default());
    urls.fold(first, Builder::node)
}

/// Certificates in files, as parameters of a URL: the library reads them anew at each connection.
fn renewable(args: &ServerArgs) -> String {
    let files = [
        ("ssl_ca_certs", &args.ca_file),
        ("ssl_certfile", &args.cert_file),
        ("ssl_keyfile", &args.key_file),
    ];
    let files = files.into_iter().filter_map(|(name, file)| Some((name, file.as_ref()?)));
    let parameters = files.map(|(name, file)| format!("{name}={}", escaped(file)));
    if is_renewable(args) { parameters.collect::<Vec<_>>().join("&") } else { String::new() }
}

/// A pipe tells its certificate once.
fn is_renewable(args: &ServerArgs) -> bool {
    let files = [&args.ca_file, &args.cert_file, &args.key_file];
    files.into_iter().flatten().all(|file| file.is_file())
}

fn escaped(file: &Path) -> String {
    let byte = |byte: &u8| match byte {
        b'/' | b'.' | b'-' | b'_' => char::from(*byte).to_string(),
        byte if byte.is_ascii_alphanumeric() => char::from(*byte).to_string(),
        byte => format!("%{byte:02X}"),
    };
    file.as_os_str().as_bytes().iter().map(byte).collect()
}

fn with(url: &str, parameters: &str) -> String {
    match (parameters, url.contains('?')) {
        ("", _) => url.to_owned(),
        (_, true) => format!("{url}&{parameters}"),
        (_, false) => format!("{url}?{parameters}"),
    }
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

/// A file that an option names, with something of this kind in it.
fn read_pem(option: &str, file: &Path, kind: &str) -> Result<Vec<u8>, Failure> {
    let pem = std::fs::read(file).map_err(|error| unreadable(option, file, error))?;
    let end = format!("{kind}-----");
    if pem.windows(end.len()).any(|part| part == end.as_bytes()) {
        return Ok(pem);
    }
    Err(unreadable(option, file, format!("no {} in PEM form is in it", kind.to_lowercase())))
}

fn unreadable(option: &str, file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{option} {}: {why}", file.display()))
}

/// Whether the variable that is ours alone has to be kept from others.
pub(crate) fn variable_holds_a_password() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|url| url.to_str().is_none_or(has_password))
}

/// Whether there is a password in the URL, be it one that nobody can parse.
fn has_password(url: &str) -> bool {
    let who = who(url).and_then(|who| who.split_once(':'));
    who.is_some_and(|(_, password)| !password.is_empty())
        || url.contains("pass=")
        || url.contains("password=")
}

/// What stands before the last `@`: a password may hold any of the signs that end a host. The path
/// of a socket may, too, but nobody logs in there by URL.
fn who(url: &str) -> Option<&str> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let (who, _) = rest.rsplit_once('@')?;
    (!scheme.contains("unix")).then_some(who)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_seen_wherever_it_stands() {
        for url in [
            "redis://:pw@h",
            "redis://u:pw@h:1/2",
            "redis+unix:///s?pass=pw",
            "x:y@h",
            "redis://:p/w?@h",
        ] {
            assert!(has_password(url), "{url}");
        }
        for url in ["redis://h:6379/0", "redis://u@h", "redis://u:@h", "redis+unix:///a:b@c?db=1"] {
            assert!(!has_password(url), "{url}");
        }
    }

    #[test]
    fn certificate_files_are_passed_by_name_and_pipes_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("my ca.pem");
        std::fs::write(&file, "").unwrap();
        let args = |file: &Path| ServerArgs { ca_file: Some(file.into()), ..Default::default() };
        let named = with("rediss://h/0?db=1", &renewable(&args(&file)));
        let expected =
            format!("rediss://h/0?db=1&ssl_ca_certs={}/my%20ca.pem", dir.path().display());
        assert_eq!(named, expected);
        assert_eq!(with("rediss://h", &renewable(&args(Path::new("/dev/null")))), "rediss://h");
    }

    #[test]
    fn variable_names_one_server_or_several() {
        assert_eq!(separate("redis://a redis://b").len(), 2);
        assert_eq!(separate("redis+unix:///my dir/s").len(), 1);
    }
}
