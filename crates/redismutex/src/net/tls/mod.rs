//! TLS with rustls.

pub(crate) mod config;
mod verify;

use self::config::config;
use self::verify::remedy;
use crate::net::config::TlsSettings;
use crate::net::rejection::TlsRejection;
use redismutex_core::sync::{Mutex, lock};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConnection, Error};
use std::io::{self, Read, Write};
use std::sync::Arc;

/// The TLS state of one connection. The mutex is never held during a blocking read.
pub(super) struct Session {
    connection: Mutex<ClientConnection>,
    on_handshake_step: StepCallback,
}

/// Called for each answer of the server in the TLS handshake, which yields no plaintext.
/// It runs under the connection's `ReadState`, and so must only note the time.
pub(super) type StepCallback = Box<dyn Fn() + Send + Sync>;

impl Session {
    pub(super) fn new(
        host: &str,
        settings: &TlsSettings,
        on_handshake_step: StepCallback,
    ) -> Result<Self, String> {
        // Strip an IPv6 zone id (`%eth0`), because certificates never contain one.
        let address = host.split('%').next().unwrap_or(host).to_owned();
        let name = ServerName::try_from(address).map_err(|error| format!("{host}: {error}"))?;
        let mut connection = ClientConnection::new(Arc::new(config(settings)?), name)
            .map_err(|error| format!("TLS to {host}: {error}"))?;
        // The session buffers unsent output, and the default limit would cut a large pipeline.
        connection.set_buffer_limit(None);
        Ok(Self { connection: Mutex::new(connection), on_handshake_step })
    }

    pub(super) fn read(
        &self,
        mut reader: impl Read,
        mut socket: impl Write,
        buffer: &mut [u8],
    ) -> io::Result<usize> {
        // rustls buffers at most 16 KiB of plaintext, so it always accepts a chunk this small.
        let mut sealed = [0; 4 * 1024];
        loop {
            match lock(&self.connection).reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                other => return other,
            }
            let count = reader.read(&mut sealed)?;
            let mut session = lock(&self.connection);
            if count > 0 && session.is_handshaking() {
                // `ReadState` keeps other readers out meanwhile.
                drop(session);
                (self.on_handshake_step)();
                session = lock(&self.connection);
            }
            let mut rest = &sealed[..count];
            loop {
                session.read_tls(&mut rest)?;
                session.process_new_packets().map_err(explain)?;
                if rest.is_empty() {
                    break;
                }
            }
            if session.wants_write() {
                // Reading can produce output, such as the next message of the TLS handshake.
                let _ = write_sealed(&mut session, &mut socket);
            }
        }
    }

    pub(super) fn write(&self, socket: impl Write, pending: &mut Vec<u8>) -> io::Result<()> {
        let mut session = lock(&self.connection);
        session.writer().write_all(pending)?;
        pending.clear();
        write_sealed(&mut session, socket)
    }

    pub(super) fn has_backlog(&self) -> bool {
        lock(&self.connection).wants_write()
    }
}

fn write_sealed(session: &mut ClientConnection, mut socket: impl Write) -> io::Result<()> {
    while session.wants_write() {
        session.write_tls(&mut socket)?;
    }
    Ok(())
}

fn explain(error: Error) -> io::Error {
    let remedy = remedy(&error).map(|remedy| format!(" ({remedy})")).unwrap_or_default();
    let message = format!("TLS: {error}{remedy}");
    let is_about_certificate = matches!(
        error,
        Error::InvalidCertificate(_) | Error::AlertReceived(AlertDescription::HandshakeFailure)
    );
    match error {
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented | Error::AlertReceived(_) => {
            io::Error::new(
                io::ErrorKind::InvalidData,
                TlsRejection { message, is_about_certificate },
            )
        }
        _ => io::Error::new(io::ErrorKind::InvalidData, message),
    }
}
