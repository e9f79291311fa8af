//! Owner tokens: version 4 UUIDs, formatted as redismutex 1.0.0 formats them.

use redismutex_core::protocol::Share;
use std::io;
use std::sync::Arc;

const TOKEN_BYTES: usize = 16;

/// A new owner token. Buffers nothing, so that the copies of a process, from a fork or from a
/// snapshot, never draw the same one.
///
/// # Errors
/// If the system provides no random bytes.
pub fn new_token() -> io::Result<String> {
    shared_token().map(|token| token.to_string())
}

/// Whether `token` has the form that [`new_token`] makes, for a mutex or for a share.
pub fn is_generated_token(token: &str) -> bool {
    let unique = Share::of_token(token).and(token.rsplit(':').next()).unwrap_or(token);
    // A quorum appends the number of each round after the first.
    let is_round = |(_, round): &(&str, &str)| round.parse::<u32>().is_ok();
    let unique = unique.split_once('.').filter(is_round).map_or(unique, |(uuid, _)| uuid);
    u128::from_str_radix(&unique.replace('-', ""), 16)
        .is_ok_and(|number| format_uuid(number.to_be_bytes()) == unique.as_bytes())
}

pub(crate) fn shared_token() -> io::Result<Arc<str>> {
    std::str::from_utf8(&format_uuid(random_bytes()?)).map(Arc::from).map_err(io::Error::other)
}

/// 16 hex digits that name a process's channel. Safety does not depend on their being unique.
pub(crate) fn channel_id() -> Arc<str> {
    format!("{:016x}", getrandom::u64().unwrap_or_default()).into()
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
        let many: HashSet<_> = (0..1000).map(|_| new_token().unwrap()).collect();
        assert_eq!(many.len(), 1000);
        for token in many {
            let parts: Vec<_> = token.split('-').map(str::len).collect();
            assert_eq!(parts, [8, 4, 4, 4, 12], "{token}");
            assert!(token.as_bytes()[14] == b'4', "version 4: {token}");
        }
    }
}
