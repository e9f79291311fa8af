//! A Sentinel that has the epoch of a failover and the former primary's address, as it does after
//! it has failed to resolve the new primary's name.

use crate::{builder, ms};
use redismutex_testkit::{Sentinels, Server, eventually};
use std::collections::BTreeSet;

const SERVICE: &str = Sentinels::SERVICE;

/// A Sentinel that names `primary` in `epoch`, and never changes the role of a server.
fn sentinel_of(primary: &Server, epoch: u64) -> Server {
    let lines = [
        format!("monitor {SERVICE} 127.0.0.1 {} 9", primary.port()),
        format!("config-epoch {SERVICE} {epoch}"),
        format!("rename-command {SERVICE} SLAVEOF DISABLED"),
        format!("rename-command {SERVICE} REPLICAOF DISABLED"),
    ];
    let builder = Server::builder().sentinel();
    let sentinel = lines.into_iter().fold(builder, |it, line| it.arg("sentinel", line)).start();
    // Redis 6 refuses these, and is only slower then.
    for (name, millis) in
        [("PUBLISH-PERIOD", "50"), ("INFO-PERIOD", "100"), ("TILT-TRIGGER", "600000")]
    {
        sentinel.admin().cmd(&["SENTINEL", "DEBUG", name, millis]);
    }
    sentinel
}

fn until_reports(sentinel: &Server, field: &str, value: &str) {
    eventually(|| {
        let state = sentinel.admin().cmd(&["SENTINEL", "MASTER", SERVICE]);
        let pair =
            state.parts().as_chunks::<2>().0.iter().find(|it| it[0].text().unwrap() == field);
        pair.unwrap()[1].text().unwrap().contains(value)
    });
}

fn url_of(sentinels: &[&Server]) -> String {
    let hosts: Vec<_> = sentinels.iter().map(|it| it.address().to_string()).collect();
    format!("redis+sentinel://{}/{SERVICE}", hosts.join(","))
}

fn assert_vetoed(url: String) {
    let mutex = builder(&[url]).block_time(ms(100)).build().unwrap();
    eventually(|| mutex.inspect("key").is_err_and(|error| error.to_string().contains("disagree")));
}

struct Service {
    stale: Server,
    others: [Server; 2],
    old: Server,
    new: Server,
}

impl Service {
    fn in_epoch(epoch: u64) -> Self {
        let new = Server::start();
        let old = Server::replica_of(&new);
        let sentinels = [&old, &new, &new].map(|primary| sentinel_of(primary, epoch));
        for sentinel in &sentinels {
            until_reports(sentinel, "num-other-sentinels", "2");
        }
        let [stale, others @ ..] = sentinels;
        until_reports(&stale, "role-reported", "slave");
        Self { stale, others, old, new }
    }

    fn url(&self) -> String {
        url_of(&[&self.stale, &self.others[0], &self.others[1]])
    }
}

#[test]
fn stale_sentinel_stops_no_lock_and_closes_no_connection() {
    let service = Service::in_epoch(1);
    // A Sentinel that refuses SUBSCRIBE is asked every second.
    service.stale.admin().acl_setuser("default", &["-subscribe"]);
    let (mutex, admin) = (builder(&[service.url()]).build().unwrap(), service.new.admin());
    let held = mutex.acquire("held").unwrap();
    let clients = || {
        let list = admin.cmd(&["CLIENT", "LIST"]).text().unwrap();
        let ours = list.lines().filter(|it| !it.contains(" name=sentinel-"));
        ours.map(|it| it.split(' ').next().unwrap().to_owned()).collect::<BTreeSet<_>>()
    };
    let before = clients();
    std::thread::sleep(ms(2500));
    assert!(clients().is_superset(&before), "{before:?}, {:?}", clients());
    held.release().unwrap();
}

#[test]
fn stale_sentinel_alone_in_the_url_leads_to_the_primary() {
    let service = Service::in_epoch(1);
    let mutex = builder(&[url_of(&[&service.stale])]).build().unwrap();
    let _held = mutex.acquire("key").unwrap();
    assert!(service.new.admin().exists("key"));
}

#[test]
fn second_primary_stops_locks_until_it_is_down() {
    let service = Service::in_epoch(1);
    service.old.promote();
    until_reports(&service.stale, "role-reported", "master");
    assert_vetoed(service.url());
    service.old.kill9();
    service.stale.admin().cmd(&["SENTINEL", "SET", SERVICE, "down-after-milliseconds", "100"]);
    until_reports(&service.stale, "flags", "s_down");
    builder(&[service.url()]).build().unwrap().acquire("key").unwrap().release().unwrap();
}

#[test]
fn dissenter_keeps_its_veto_in_epoch_0() {
    let service = Service::in_epoch(0);
    assert_vetoed(service.url());
}

#[test]
fn foreign_sentinel_keeps_its_veto() {
    let (service, elsewhere) = (Service::in_epoch(1), Server::start());
    elsewhere.fall_behind();
    let foreign = sentinel_of(&elsewhere, 1);
    until_reports(&foreign, "role-reported", "slave");
    assert_vetoed(url_of(&[&foreign, &service.others[0], &service.others[1]]));
}

#[test]
fn aliases_of_one_sentinel_are_no_majority() {
    let service = Service::in_epoch(1);
    service.others[1].kill9();
    let alias = format!("://localhost:{},", service.others[0].port());
    assert_vetoed(service.url().replace("://", &alias));
}
