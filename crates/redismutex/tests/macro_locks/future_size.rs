//! A lock adds a constant to the size of the future that it protects.

use redismutex::{Error, Guard, MultiGuard, RedisMutex, Turn, with_redismutex};
use std::time::Duration;

const WORK_BYTES: usize = 32 * 1024;

async fn work() -> Result<Vec<u8>, Error> {
    let buffer = [0_u8; WORK_BYTES];
    std::future::ready(()).await;
    Ok(buffer.to_vec())
}

#[with_redismutex(mutex, key = "inner", lease = _lease)]
#[with_redismutex(mutex, key = "outer")]
async fn locked_twice(mutex: &RedisMutex) -> Result<Vec<u8>, Error> {
    work().await
}

fn size<A, F: Future>(_: impl FnOnce(A) -> F) -> usize {
    size_of::<F>()
}

#[test]
fn work_is_stored_once() {
    type Mutex = &'static RedisMutex;
    let time = Duration::ZERO;
    let sizes = [
        ("with", size(|it: Mutex| it.with("a", work))),
        ("two with", size(|it: Mutex| it.with("a", || it.try_with("b", work)))),
        ("two attributes", size(locked_twice)),
        ("guard", size(|it: Guard| it.run(|_| work()))),
        ("several keys", size(|it: MultiGuard| it.try_run(|_| work()))),
        ("turn", size(|it: Turn| it.try_run(|_| work()))),
        ("leader", size(|it: Mutex| it.lead_with_retry("a", time, |_| work()))),
        ("single flight", size(|it: Mutex| it.try_get_or_compute("a", time, work))),
    ];
    assert!(sizes.iter().all(|(_, size)| *size < WORK_BYTES + 4096), "{sizes:?}");
}
