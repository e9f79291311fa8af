//! The options that select the server, shared by all subcommands.

use clap::Args;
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
    #[arg(long, conflicts_with_all = ["url", "password_file", "ca_file", "cert_file"])]
    pub(crate) local: bool,
    /// Read the password from this file at every connection.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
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

    pub(crate) fn files(&self) -> impl Iterator<Item = &std::path::Path> {
        let files = [&self.password_file, &self.ca_file, &self.cert_file, &self.key_file];
        files.into_iter().flatten().map(PathBuf::as_path)
    }

    /// Fills unset options from `before`, the options given before the subcommand.
    pub(super) fn fill_from(&mut self, before: Self) {
        let Self { url, local, password_file, ca_file, cert_file, key_file } = before;
        if self.url.is_empty() {
            self.url = url;
        }
        self.local |= local;
        self.password_file = self.password_file.take().or(password_file);
        self.ca_file = self.ca_file.take().or(ca_file);
        self.cert_file = self.cert_file.take().or(cert_file);
        self.key_file = self.key_file.take().or(key_file);
    }
}
