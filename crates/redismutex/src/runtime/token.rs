//! Owner tokens: version 4 UUIDs, formatted as redismutex 1.0.0 formats them.

use redismutex_core::engine::lock;
use redismutex_core::protocol::Share;
use std::io;
use std::sync::{Arc, Mutex};

const TOKEN_BYTES: usize = 16;
/// Random bytes are read in batches, because one system call costs as much as a local hand-off.
const TOKENS_PER_READ: usize = 32;

/// A new owner token. Buffers nothing, so a forked child never repeats a token of its parent.
///
/// # Errors
/// If the system provides no random bytes.
pub fn new_token() -> io::Result<String> {
    Ok(format_uuid(random_bytes()?).into_iter().map(char::from).collect())
}

/// Whether `token` has the form that [`new_token`] makes, for a mutex or for a share.
pub fn is_generated_token(token: &str) -> bool {
    let unique = Share::of_token(token).and(token.rsplit(':').next()).unwrap_or(token);
    u128::from_str_radix(&unique.replace('-', ""), 16)
        .is_ok_and(|number| format_uuid(number.to_be_bytes()) == unique.as_bytes())
}

/// A faster source of owner tokens that buffers random bytes. Must not be used after a fork.
#[derive(Default)]
pub(crate) struct TokenGenerator(Mutex<Vec<[u8; TOKEN_BYTES]>>);

impl TokenGenerator {
    pub(crate) fn token(&self) -> io::Result<Arc<str>> {
        std::str::from_utf8(&format_uuid(self.random()?)).map(Arc::from).map_err(io::Error::other)
    }

    /// A random id of 16 hex digits.
    pub(crate) fn short_id(&self) -> io::Result<String> {
        Ok(self.random()?[..8].iter().map(|byte| format!("{byte:02x}")).collect())
    }

    fn random(&self) -> io::Result<[u8; TOKEN_BYTES]> {
        let mut pool = lock(&self.0);
        if pool.is_empty() {
            let bytes = random_bytes::<{ TOKEN_BYTES * TOKENS_PER_READ }>()?;
            pool.extend_from_slice(bytes.as_chunks().0);
        }
        Ok(pool.pop().expect("the pool was just filled"))
    }
}

fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

fn format_uuid(mut bytes: [u8; TOKEN_BYTES]) -> [u8; 36] {
    let hex_digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let mut text = [b'-'; 36];
    let mut at = 0;
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            at += 1;
        }
        text[at] = hex_digit(byte >> 4);
        text[at + 1] = hex_digit(byte & 15);
        at += 2;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn tokens_are_uuids_and_never_the_same() {
        let tokens = TokenGenerator::default();
        let many: HashSet<_> = (0..1000).map(|_| tokens.token().unwrap()).collect();
        assert_eq!(many.len(), 1000);
        for token in many {
            let parts: Vec<_> = token.split('-').map(str::len).collect();
            assert_eq!(parts, [8, 4, 4, 4, 12], "{token}");
            assert!(token.as_bytes()[14] == b'4', "version 4: {token}");
        }
    }
}
