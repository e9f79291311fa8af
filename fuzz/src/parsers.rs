//! Feeds each input to every parser. None may panic, show a secret, or allocate out of proportion.

#![no_main]

use peak_alloc::PeakAlloc;
use redismutex::unstable::{UrlSummary, split_urls};
use redismutex_core::protocol::{Fault, GrantRecord, LastRun, Push, Value, Waiter};

// The RESP parser is private to the library.
#[path = "../../crates/redismutex/src/net/resp/mod.rs"]
mod resp;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// The read buffer, and what a parser may allocate for each byte of input.
const FIXED_BYTES: usize = 128 * 1024;
const BYTES_PER_INPUT_BYTE: usize = 64;

const SECRET: &str = "zq7s3cretzq";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    parse_replies(input);
    parse_records(input);
    let text = String::from_utf8_lossy(input);
    let _ = redismutex_core::parse_duration(&text);
    // The fuzzer learns the secret from comparisons, and a host name may be shown.
    if !text.to_lowercase().contains(SECRET) {
        parse_urls(&text);
    }
    let peak = ALLOCATOR.peak_usage().saturating_sub(before);
    assert!(peak <= FIXED_BYTES + BYTES_PER_INPUT_BYTE * input.len(), "allocated {peak} bytes");
});

/// The first byte chooses how many bytes each read returns.
fn parse_replies(input: &[u8]) {
    let Some((size, bytes)) = input.split_first() else { return };
    let mut buffer = resp::Buffer::default();
    for chunk in bytes.chunks(usize::from(*size) + 1) {
        buffer.fill(|room| std::io::Read::read(&mut &*chunk, room)).expect("a slice is readable");
        loop {
            let _ = buffer.has_partial_reply();
            match buffer.next() {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}

fn parse_records(input: &[u8]) {
    let _ = (Waiter::parse(input), Push::parse(input));
    let _ = Fault::of_server(&String::from_utf8_lossy(input));
    let record = Value::Bytes(input.to_vec());
    let _ = (GrantRecord::parse(&record), LastRun::parse(&record));
}

/// Each `^` of the input stands for a secret, wherever it is. No error may repeat it.
fn parse_urls(text: &str) {
    for url in split_urls(&text.replacen('^', SECRET, 8)) {
        if let Err(message) = UrlSummary::parse(&url) {
            assert!(!message.contains(SECRET), "{url:?}: {message}");
        }
    }
}
