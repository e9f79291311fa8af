//! The options that select the server, shared by all subcommands.

use clap::Args;
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Server")]
pub(crate) struct ServerArgs {
    /// The server [default: REDISMUTEX_URL, else REDIS_URL]. redis://, rediss:// (TLS),
    /// redis+unix://, redis+sentinel://HOST,HOST/SERVICE/0, redis+cluster://HOST,HOST. If repeated,
    /// a lock needs a majority of these independent servers. A URL with a password is refused,
    /// because ps would show it: use the variable.
    #[arg(long)]
    pub(crate) url: Vec<String>,
    /// Use a private server, shared by this user's programs on this machine and started on demand.
    /// REDISMUTEX_URL and REDIS_URL are ignored. If a systemd service with User= starts the
    /// server, the server ends with that service, unless you have run "loginctl enable-linger
    /// USER".
    #[arg(long, conflicts_with_all = ["url", "password_file", "password_command", "ca_file", "cert_file"])]
    pub(crate) local: bool,
    /// Read the password from this file at every connection.
    ///
    /// Like the TLS files, it may have a byte order mark, CRLF or UTF-16. Whitespace around the
    /// password is trimmed, unless the server requires it. An empty file means no password. A
    /// password that changes needs a regular file, because a named pipe is read for only 200 ms.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Run this with /bin/sh to get the password, such as a token that expires. It prints the
    /// password, or the two lines username=NAME and password=PASSWORD. It runs before any wait
    /// begins, and again for later connections. It has no standard input and no terminal, and is
    /// killed after a minute.
    ///
    /// Its output may have blank lines, and is decoded like a password file. No message quotes the
    /// command or its output, but ps shows the command, so write no secret into it. It inherits
    /// standard error, even with --json, until hold has returned. Jobs and hooks inherit neither
    /// the option nor the token, and the completion of keys does not use it.
    ///
    /// If the command fails, hangs or prints anything else, a job exits with 69 when its wait ends,
    /// and lead keeps trying. Only a hang counts for --on-unavailable run, once the first call has
    /// been killed.
    ///
    /// Its parent, lock-login, shields it from the signals of the job. That process kills it when
    /// redismutex ends, and kills what it leaves in the background, except for daemons.
    #[arg(long, value_name = "STR", conflicts_with = "password_file")]
    pub(crate) password_command: Option<OsString>,
    /// Trust the certificate authorities in this PEM file instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// The client certificate chain, for servers that require one.
    #[arg(long, value_name = "FILE", requires = "key_file")]
    pub(crate) cert_file: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub(crate) key_file: Option<PathBuf>,
}

impl ServerArgs {
    /// Whether `--local` applies. Reading the URL then starts the private server.
    pub(crate) fn is_local(&self) -> bool {
        self.local && self.url.is_empty()
    }

    /// Whether the password is asked for again at later connections, and so may change.
    pub(crate) fn has_password_source(&self) -> bool {
        self.password_file.is_some() || self.password_command.is_some()
    }

    /// The option that excludes the given `--password-command`. clap misses it if the subcommand
    /// stands between the two.
    pub(crate) fn password_command_conflict(&self) -> Option<&'static str> {
        self.password_command.as_ref()?;
        if self.password_file.is_some() {
            Some("--password-file")
        } else {
            self.is_local().then_some("--local")
        }
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &std::path::Path> {
        let files = [&self.password_file, &self.ca_file, &self.cert_file, &self.key_file];
        files.into_iter().flatten().map(PathBuf::as_path)
    }

    /// Fills unset options from `before`, the options given before the subcommand.
    pub(super) fn fill_from(&mut self, before: Self) {
        let Self { url, local, password_file, password_command, ca_file, cert_file, key_file } =
            before;
        if self.url.is_empty() {
            self.url = url;
        }
        self.local |= local;
        self.password_file = self.password_file.take().or(password_file);
        self.password_command = self.password_command.take().or(password_command);
        self.ca_file = self.ca_file.take().or(ca_file);
        self.cert_file = self.cert_file.take().or(cert_file);
        self.key_file = self.key_file.take().or(key_file);
    }
}
