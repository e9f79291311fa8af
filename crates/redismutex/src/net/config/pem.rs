//! Certificates and keys in PEM form.
//!
//! The input may be a private key, so no error quotes it. The errors of rustls's PEM parser quote
//! their input, so they are never passed on.

use super::text_file::{describe_file, read_text};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The size limit of a PEM file. A system's CA bundle takes about 250 KiB.
const MAX_PEM_BYTES: usize = 4 * 1024 * 1024;

/// PEM text or a PEM file, and the setting that it came from.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    origin: String,
    source: PemSource,
}

#[derive(Clone, PartialEq, Eq)]
enum PemSource {
    Text(Arc<[u8]>),
    /// Read again for each connection, because certificates are renewed while a process runs.
    File(PathBuf),
}

impl Pem {
    pub(crate) fn text(setting: &str, text: impl Into<Vec<u8>>) -> Self {
        Self { origin: setting.to_owned(), source: PemSource::Text(text.into().into()) }
    }

    pub(crate) fn file(setting: &str, path: impl Into<PathBuf>) -> Self {
        Self { origin: setting.to_owned(), source: PemSource::File(path.into()) }
    }

    /// The file that a command-line option names. A pipe is read now, as it can be read only once.
    ///
    /// # Errors
    /// A message that names the option, if the file cannot be read.
    pub fn open(option: &str, path: &Path) -> Result<Self, String> {
        let file = Self::file(option, path);
        let text = file.read()?;
        Ok(if path.is_file() { file } else { Self::text(&describe_file(option, path), text) })
    }

    fn read(&self) -> Result<Vec<u8>, String> {
        let read = match &self.source {
            PemSource::Text(text) => read_text(&**text, MAX_PEM_BYTES),
            PemSource::File(path) => File::open(path).and_then(|it| read_text(it, MAX_PEM_BYTES)),
        };
        read.map_err(|error| self.error(error))
    }

    pub(crate) fn name(&self) -> String {
        match &self.source {
            PemSource::Text(_) => self.origin.clone(),
            PemSource::File(path) => describe_file(&self.origin, path),
        }
    }

    pub(crate) fn error(&self, cause: impl std::fmt::Display) -> String {
        format!("{}: {cause}", self.name())
    }
}

#[cfg(feature = "tls-rustls-no-provider")]
mod decode {
    use super::Pem;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};

    const ENCRYPTED: &str = "the key is protected by a passphrase: \
                             remove that with `openssl pkey -in KEY -out NEW_KEY`";

    impl Pem {
        /// Returns at least one certificate.
        pub(in crate::net) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
            self.sections("CERTIFICATE")
        }

        pub(in crate::net) fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
            Ok(self.sections("PRIVATE KEY")?.swap_remove(0))
        }

        /// Returns the sections whose label ends with `kind`, or an error if there is none. Ignores
        /// the layout of lines, because YAML, JSON and shells indent, join or escape them.
        fn sections<T: PemObject>(&self, kind: &str) -> Result<Vec<T>, String> {
            let bytes = self.read()?;
            let text = String::from_utf8_lossy(&bytes);
            let mut found = Vec::new();
            for (label, rest) in begun_sections(&text).filter(|(label, _)| label.ends_with(kind)) {
                found.extend(decode(kind, label, rest).map_err(|cause| self.error(cause))?);
            }
            if found.is_empty() {
                let name = kind.to_lowercase();
                let hint = other_format(kind, &bytes, &text);
                return Err(self.error(format!("no {name} in PEM form is in it{hint}")));
            }
            Ok(found)
        }
    }

    /// The label of each BEGIN marker that is not commented out, and the text up to the next one.
    fn begun_sections(text: &str) -> impl Iterator<Item = (&str, &str)> {
        let pieces = text.split("-----BEGIN ");
        let around_markers = pieces.clone().zip(pieces.skip(1));
        let active = around_markers.filter(|(before, _)| !is_commented(before));
        active.filter_map(|(_, after)| after.split_once("-----"))
    }

    /// Decodes a section from `rest`, the text after its BEGIN marker.
    fn decode<T: PemObject>(kind: &str, label: &str, rest: &str) -> Result<Option<T>, String> {
        let name = kind.to_lowercase();
        let has_encryption_header = kind != "CERTIFICATE" && rest.contains("Proc-Type:");
        if label.starts_with("ENCRYPTED") || has_encryption_header {
            return Err(ENCRYPTED.to_owned());
        }
        let Some((body, _)) = rest.split_once("-----END ") else {
            return Err(format!("a {name} has no END line: is it cut off?"));
        };
        let mut body = body.replace("\\n", "").replace("\\r", "");
        body.retain(|sign| !sign.is_whitespace());
        let clean = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        let section = T::pem_slice_iter(clean.as_bytes()).next().transpose();
        section.map_err(|_| format!("a {name} is not valid base64"))
    }

    /// A hint for input that has no section of `kind`, or an empty text.
    fn other_format(kind: &str, bytes: &[u8], text: &str) -> &'static str {
        match bytes {
            [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02, ..] => {
                " (it looks like DER or PKCS #12: convert it with openssl)"
            }
            [b'L', b'S', b'0', b't', ..] => " (it is encoded once more: use `base64 -d`)",
            _ if kind == "CERTIFICATE" && text.contains("BEGIN TRUSTED CERTIFICATE") => {
                " (it has OpenSSL's form TRUSTED CERTIFICATE: convert each certificate with \
                 `openssl x509 -in FILE -out NEW_FILE`)"
            }
            _ => "",
        }
    }

    /// Whether the BEGIN marker that follows the text `before` is commented out with `#`.
    fn is_commented(before: &str) -> bool {
        before.rsplit(['\n', '\r']).next().unwrap_or_default().trim_start().starts_with('#')
    }

    #[test]
    fn trusted_certificate_is_named_with_the_command_that_converts_it() {
        let text = "-----BEGIN TRUSTED CERTIFICATE-----\nAAAA\n-----END TRUSTED CERTIFICATE-----\n";
        let error = Pem::text("ssl_ca_data", text).certificates().unwrap_err();
        assert!(
            error.contains("TRUSTED CERTIFICATE") && error.contains("`openssl x509"),
            "{error}"
        );
    }
}
