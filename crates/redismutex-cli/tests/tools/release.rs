//! `release --force` needs a confirmation, and names the holder that it removed.

use crate::support::{call, held};
use redismutex_testkit::{Server, patient};

#[test]
fn release_by_force_is_meant_or_does_not_happen() {
    let server = Server::start();
    let url = patient(server.url());
    let lock = held(&server, "build", "web-1:7 make");
    assert_eq!(call(&url, &["release", "build"]).code, 2, "without --force");
    let unasked = call(&url, &["release", "--force", "build"]);
    assert!(unasked.code == 2 && unasked.stderr.contains("--yes"), "{unasked:?}");
    assert!(server.admin().exists("build"));

    let done = call(&url, &["release", "--force", "--yes", "build"]);
    assert!(done.code == 0 && done.stdout.contains("web-1:7 make"), "{done:?}");
    assert!(!server.admin().exists("build") && lock.release().is_err());
    let nobody = call(&url, &["release", "--force", "--yes", "build"]);
    assert!(nobody.code == 1 && nobody.stdout.contains("nobody"), "{nobody:?}");
}
