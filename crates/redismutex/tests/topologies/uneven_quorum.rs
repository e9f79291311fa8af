//! What a quorum makes of voters that refuse the login.

use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex_testkit::{PATIENCE, Proxy, Server};
use std::time::{Duration, Instant};

fn quorum(urls: &[&String]) -> Builder {
    let first = RedisMutex::builder(urls[0].as_str());
    urls[1..].iter().fold(first, |builder, url| builder.node(*url))
}

fn refusing() -> Server {
    let server = Server::start();
    server.admin().config_set("requirepass", "another");
    server
}

#[test]
fn connect_needs_a_majority_that_accepts_the_login() {
    let servers = [(); 4].map(|()| Server::start());
    let [ok, also_ok, down, hung] = servers.each_ref().map(Server::url);
    servers[2].kill9();
    let _paused = servers[3].pause();
    let refusers = [refusing(), refusing()];
    let [refuses, also_refuses] = refusers.each_ref().map(Server::url);
    let proxies = [&servers[1], &refusers[1]].map(|it| Proxy::start(it.address()));
    proxies.iter().for_each(|it| it.delay_all(Duration::from_millis(150)));
    let [slow_ok, slowly_refuses] = proxies.each_ref().map(Proxy::url);

    let working: [&[&String]; 5] = [
        &[&refuses, &ok, &also_ok],
        &[&ok, &also_ok, &refuses],
        &[&refuses, &ok, &slow_ok],
        &[&slowly_refuses, &ok, &also_ok],
        &[&hung, &ok, &also_ok],
    ];
    for (key, urls) in working.into_iter().enumerate() {
        let mutex = quorum(urls).block_time(PATIENCE).connect().unwrap();
        mutex.acquire(key.to_string()).unwrap().release().unwrap();
    }

    let denied: [&[&String]; 5] = [
        &[&ok, &refuses],
        &[&ok, &refuses, &also_refuses],
        &[&ok, &refuses, &slowly_refuses],
        &[&down, &refuses, &also_refuses],
        &[&hung, &refuses, &also_refuses],
    ];
    for urls in denied {
        let began = Instant::now();
        let error = quorum(urls).connect().unwrap_err();
        assert!(matches!(error, Error::Denied { .. }), "{urls:?}: {error}");
        assert!(began.elapsed() < PATIENCE, "{urls:?}: a vote that decides nothing was awaited");
    }

    // The voter that is down may return.
    let unavailable: [&[&String]; 3] = [
        &[&down, &ok, &refuses],
        &[&down, &ok, &slowly_refuses],
        &[&down, &ok, &also_ok, &refuses, &also_refuses],
    ];
    for urls in unavailable {
        let error = quorum(urls).connect().unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{urls:?}: {error}");
        let names = |text: &str| error.to_string().contains(text);
        assert!(names(&servers[2].address().to_string()) && names("NOAUTH"), "{error}");
    }
}

mod timed {
    use super::*;

    #[test]
    fn error_names_the_refusing_voter_and_the_silent_one() {
        let servers = [Server::start(), Server::start(), refusing()];
        let urls = servers.each_ref().map(|it| it.bare_url() + "?reply_timeout=1s");
        let _paused = servers[0].pause();
        let error = quorum(&urls.each_ref()).connect().unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
        for voter in [&servers[0], &servers[2]] {
            assert!(error.to_string().contains(&voter.address().to_string()), "{error}");
        }
    }
}
