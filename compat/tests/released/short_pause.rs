//! The short pause is stored as an earlier end in the era record. Releases that know it keep that
//! end, and earlier ones make the pause whole.

use crate::{KEY, Release, ReleasedClient, current_client};
use redismutex_testkit::{PATIENCE, Server, eventually};

/// Restarts the server with its data, and returns the argument `known` of a client that saw that.
fn restart(server: &Server) -> String {
    let known = format!("{} restarted", server.history());
    server.admin().cmd(&["SET", "data", "1"]);
    server.restart();
    known
}

#[test]
fn a_current_client_keeps_the_short_pause_of_a_released_one() {
    for release in Release::since(Release::V2_5_0) {
        let server = Server::builder().persist(true).start();
        let known = restart(&server);
        assert!(ReleasedClient::new(release, &server, "old").settle_with_defaults(&known) > 0);

        // The whole pause would outlast this call's block time.
        current_client(&server).acquire(KEY).unwrap().release().unwrap();
    }
}

#[test]
fn a_released_client_keeps_the_short_pause_of_a_current_one_only_if_it_knows_that_pause() {
    for release in Release::since(Release::V2_4_0) {
        let server = Server::builder().persist(true).start();
        let current = current_client(&server);
        let known = restart(&server);
        eventually(|| current.try_acquire("free").is_ok());

        let left = ReleasedClient::new(release, &server, "old").settle_with_defaults(&known);
        let is_whole = left > PATIENCE.as_millis() as i64;
        assert_eq!(is_whole, release < Release::V2_5_0, "{left} ms");
    }
}
