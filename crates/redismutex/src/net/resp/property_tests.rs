//! Seeded properties of the parser, on valid RESP and on damaged copies of it.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

/// One value of any RESP2 or RESP3 type.
fn frames() -> impl Strategy<Value = Vec<u8>> {
    let bulk = |(kind, text): (char, Vec<u8>)| {
        [format!("{kind}{}\r\n", text.len()).as_bytes(), &text, b"\r\n"].concat()
    };
    let leaf = prop_oneof![
        "([-+,(][ -~]{0,12}|:-?[0-9]{1,18}|_|#[tf]|[$*]-1)\r\n".prop_map(String::into_bytes),
        (select(&['$', '!', '='][..]), vec(any::<u8>(), 0..30)).prop_map(bulk),
    ];
    leaf.prop_recursive(4, 40, 6, |inner| {
        (select(&['*', '~', '>', '%', '|'][..]), vec(inner, 1..7)).prop_map(|(kind, values)| {
            let (length, used) = match kind {
                '%' => (values.len() / 2, values.len() / 2 * 2),
                '|' => ((values.len() - 1) / 2, (values.len() - 1) / 2 * 2 + 1),
                _ => (values.len(), values.len()),
            };
            [format!("{kind}{length}\r\n").into_bytes(), values[..used].concat()].concat()
        })
    })
}

/// Valid frames in which some bytes are replaced, also by huge lengths.
fn damaged() -> impl Strategy<Value = Vec<u8>> {
    let patch = prop_oneof![
        vec(any::<u8>(), 0..3),
        "[$*%|>]?-?[0-9]{1,20}(\r\n)?".prop_map(String::into_bytes),
    ];
    (vec(frames(), 1..5), vec((any::<Index>(), patch), 1..4)).prop_map(|(frames, patches)| {
        let mut bytes = frames.concat();
        for (at, patch) in patches {
            let at = at.index(bytes.len() + 1);
            bytes.splice(at..bytes.len().min(at + 1), patch);
        }
        bytes
    })
}

fn heap_bytes(value: &Value<'_>) -> usize {
    let (Value::List(values) | Value::Push(values)) = value else { return 0 };
    values.capacity() * size_of::<Value<'_>>() + values.iter().map(heap_bytes).sum::<usize>()
}

/// The values up to the first error, and whether there was one. Asserts the bounds on memory.
fn parse(mut bytes: &[u8], cuts: &[usize]) -> (Vec<String>, bool) {
    let (mut buffer, mut values, mut fed) = (Buffer::default(), Vec::new(), 0);
    for cut in cuts.iter().cycle() {
        let mut piece = &bytes[..bytes.len().min(*cut)];
        let (count, _) = buffer.fill(|room| io::Read::read(&mut piece, room)).expect("a slice");
        if count == 0 {
            break;
        }
        (bytes, fed) = (&bytes[count..], fed + count);
        assert!(buffer.bytes.capacity() <= 2 * (fed + READ_ROOM_BYTES));
        loop {
            match buffer.next() {
                Ok(Some(value)) => {
                    // The shortest value has three bytes, and a vector may be half empty.
                    assert!(heap_bytes(&value) <= fed * size_of::<Value<'_>>());
                    values.push(format!("{value:?}"));
                }
                Ok(None) => break,
                Err(_) => return (values, true),
            }
        }
    }
    (values, false)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(6379),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_split_of_valid_input_gives_the_same_values(
        frames in vec(frames(), 1..5), cuts in vec(1usize..40, 1..10),
    ) {
        let whole = parse(&frames.concat(), &[usize::MAX]);
        prop_assert_eq!((whole.0.len(), whole.1), (frames.len(), false));
        prop_assert_eq!(parse(&frames.concat(), &cuts), whole);
    }

    /// An error inside an incomplete value may be reported later, so only the values are compared.
    #[test]
    fn any_split_of_damaged_input_gives_the_same_values(
        bytes in prop_oneof![4 => damaged(), 1 => vec(any::<u8>(), 0..200)],
        cuts in vec(1usize..40, 1..10),
    ) {
        prop_assert_eq!(parse(&bytes, &cuts).0, parse(&bytes, &[usize::MAX]).0);
    }
}

#[test]
fn limits_do_not_depend_on_the_split() {
    let long_line = [b"+", &*b"x".repeat(MAX_LINE_BYTES), b"\r\n"].concat();
    let many_values = [&b"*2\r\n*20000000\r\n"[..], &b"_\r\n".repeat(100)].concat();
    for bytes in [long_line, many_values] {
        for cut in [1, 1000, usize::MAX] {
            assert_eq!(parse(&bytes, &[cut]), (Vec::new(), true), "in pieces of {cut}");
        }
    }
}
