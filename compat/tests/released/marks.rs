//! A mark in the lineage record names the `acknowledged_by` of the client that began a failover
//! pause. A client that needs more replicas must notice the mark of another version, and raise it.

use crate::{KEY, Release, ReleasedClient, Service, connect};
use redismutex_testkit::{ManualSentinel, Server, eventually};

const LINEAGE: &str = "redismutex:{0}:lineage";

/// The number of replicas in the newest mark, `!<since>=<replicas>;`.
fn newest_mark(server: &Server) -> u32 {
    let lineage = server.admin().get(LINEAGE).unwrap();
    let (_, marks) = lineage.split_once('!').unwrap();
    marks.split(['=', ';']).nth(1).unwrap().parse().unwrap()
}

#[test]
fn a_current_client_raises_the_mark_of_a_released_one() {
    for release in Release::since(Release::V2_3_0) {
        let server = Server::start();
        let (_replica, sentinel) =
            (Server::replica_of(&server), ManualSentinel::start(server.address()));
        let released = ReleasedClient::new(release, &server, "old").behind_sentinel();
        // A client that knew another replication id begins a pause.
        assert!(released.settle(&"a".repeat(40)).1 > 0);
        assert_eq!(newest_mark(&server), 0);

        let current = connect(format!("{}&acknowledged_by=1", sentinel.url()));
        eventually(|| {
            assert!(current.try_acquire(KEY).is_err());
            newest_mark(&server) == 1
        });
    }
}

#[test]
fn a_released_client_raises_the_mark_of_a_current_one() {
    for release in Release::since(Release::V2_3_0) {
        // Only 2.0.0-b knew the former primary, so no proof ends the pause.
        let service = Service::start(Release::V2_0_0B);
        service.fail_over();
        let current = service.current_client();
        eventually(|| {
            assert!(current.try_acquire(KEY).is_err());
            service.new.admin().exists(LINEAGE)
        });
        assert_eq!(newest_mark(&service.new), 0);

        let released = ReleasedClient::new(release, &service.new, "old").behind_sentinel();
        assert!(released.settle_with_new_replica(&service.new.history()) > 0);
        assert_eq!(newest_mark(&service.new), 1);
    }
}

/// Scripts before 2.3.0 write no marks and drop those they find: their pause is early for nobody.
#[test]
fn upgrade_and_rollback_cause_no_pause_with_acknowledged_by() {
    for release in Release::since(Release::V2_0_0C) {
        let service = Service::start(release);
        let url = format!("{}&acknowledged_by=1", service.sentinel.url());
        let takes_the_lock = || connect(url.clone()).acquire(KEY).unwrap().release().unwrap();
        takes_the_lock();
        let released = service.fail_over();
        takes_the_lock();
        assert!(released.connection.get(LINEAGE).unwrap().contains("=1;"));
        assert_eq!(released.settle(&service.first_id).1, 0);
        assert!(released.acquire(None).is_some() && released.release());
        takes_the_lock();
    }
}
