//! A proxy that passes on a `run_id` but no `master_replid`, as Envoy's Redis filter does.

use crate::support::{call, level};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server};

fn hiding(server: &Server) -> Proxy {
    let proxy = Proxy::start(server.address());
    let asks = Matcher::test(|args| args == [b"INFO".to_vec(), b"replication".to_vec()]);
    proxy.rule(Rule::when(asks).then(Action::Answer("")));
    proxy
}

#[test]
fn doctor_warns_of_a_single_server_and_of_voters() {
    let servers = [(); 3].map(|()| Server::start());
    let proxies = servers.each_ref().map(hiding);
    let urls = proxies.each_ref().map(|proxy| proxy.url());
    for url in [&urls[0], &urls.join(" ")] {
        let said = call(url, &["doctor"]).stdout_has("master_replid");
        assert_eq!(level(&said, "unplanned"), "remedy");
    }
}

#[test]
fn job_warns_only_if_it_is_verbose() {
    let server = Server::start();
    let proxy = hiding(&server);
    let url = proxy.url();
    for command in [&["run"][..], &["lead"], &["once", "--every", "1h"]] {
        let said = call(&url, &[command, &["plain", "true"]].concat()).code(0);
        assert!(!said.stderr.contains("warning"), "{said:?}");
        let said = call(&url, &[command, &["-v", "verbose", "true"]].concat()).code(0);
        assert_eq!(said.stderr.matches("no master_replid").count(), 1, "{said:?}");
    }
}
