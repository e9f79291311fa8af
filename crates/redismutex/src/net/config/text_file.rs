//! Small text files that hold secrets, in the encodings that editors and shells save them in.

use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Reads at most `limit` bytes as UTF-8, without a byte order mark. UTF-16, which PowerShell
/// writes, is converted; bytes in other encodings are returned as they are.
///
/// # Errors
/// Any error of `reader`, and [`ErrorKind::FileTooLarge`].
pub fn read_text(reader: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        let message = format!("it is larger than {} KiB", limit / 1024);
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units).into_bytes()
    };
    Ok(match &*bytes {
        [0xEF, 0xBB, 0xBF, rest @ ..] => rest.to_vec(),
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [1..=0x7F, 0, _, 0, ..] => utf16(&bytes, u16::from_le_bytes),
        [0, 1..=0x7F, 0, _, ..] => utf16(&bytes, u16::from_be_bytes),
        _ => bytes,
    })
}

/// Formats an option and its path for a message. Omits a value that neither exists nor looks like a
/// path, because people sometimes pass the secret itself instead of its file.
pub fn describe_file(option: &str, path: &Path) -> String {
    let text = path.to_string_lossy();
    let punctuation = if cfg!(windows) { "/._-~ \\:" } else { "/._-~ " };
    let has_only_path_characters =
        text.chars().all(|sign| sign.is_alphanumeric() || punctuation.contains(sign));
    let has_known_suffix =
        [".pem", ".crt", ".cer", ".key", ".txt"].iter().any(|it| text.ends_with(it));
    let is_path = path.is_absolute()
        || text.starts_with(['/', '~'])
        || text.starts_with("./")
        || has_known_suffix;
    if path.exists() || (has_only_path_characters && is_path) {
        format!("{option} {text}")
    } else {
        format!("{option} (a path is expected; the value is not shown, as it may be a secret)")
    }
}
