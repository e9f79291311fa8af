//! A sort for lists whose speed does not matter. The standard library compiles about 10 kB of code
//! for each call of `sort_by_key`, and every program would carry all those copies.

use std::cmp::Ordering;

/// Sorts like `sort_by_cached_key`: stably, and with one call of `key` for each item.
pub fn by_key<T, K: Ord>(items: &mut [T], key: impl FnMut(&T) -> K) {
    if items.len() < 2 {
        return;
    }
    let keys: Vec<K> = items.iter().map(key).collect();
    by_index(keys.len(), &|a, b| keys[a].cmp(&keys[b]), &mut |a, b| items.swap(a, b));
}

/// Not generic, so it is compiled once. `compare` gets the indexes from before the first `swap`.
fn by_index(
    length: usize,
    compare: &dyn Fn(usize, usize) -> Ordering,
    swap: &mut dyn FnMut(usize, usize),
) {
    let mut sorted: Vec<usize> = (0..length).collect();
    sorted.sort_by(|a, b| compare(*a, *b));
    let mut destinations = vec![0; length];
    for (destination, index) in sorted.into_iter().enumerate() {
        destinations[index] = destination;
    }
    for index in 0..length {
        // Each swap puts one item in its final place.
        while destinations[index] != index {
            let destination = destinations[index];
            swap(index, destination);
            destinations.swap(index, destination);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn order_is_that_of_the_stable_sort() {
        // Every list of up to six keys from 0 to 3.
        for length in 0..=6 {
            for digits in 0..4_u32.pow(length) {
                let item = |place| (digits / 4_u32.pow(place) % 4, place);
                let mut ours: Vec<_> = (0..length).map(item).collect();
                let mut expected = ours.clone();
                super::by_key(&mut ours, |(key, _)| *key);
                expected.sort_by_key(|(key, _)| *key);
                assert_eq!(ours, expected);
            }
        }
    }
}
