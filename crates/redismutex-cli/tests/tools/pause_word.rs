//! Users read and write "pause", and "settle" is still understood.

use crate::common::call;
use crate::pause::plant_foreign_era;
use redismutex_testkit::Server;

#[test]
fn both_policies_take_both_words_and_the_error_names_pause() {
    let server = Server::start();
    for setting in ["after_restart", "after_failover"] {
        let run = |word| call(&format!("{}?{setting}={word}", server.url()), &["run", "k", "true"]);
        for word in ["pause", "settle", "PAUSE", "grant_at_once"] {
            let came = run(word);
            assert_eq!(came.code, 0, "{setting}={word}: {came:?}");
        }
        let came = run("wait");
        let remedy = format!("{setting} has to be pause or grant_at_once");
        assert!(came.code == 2 && came.err.contains(&remedy), "{came:?}");
    }
}

#[test]
fn every_message_about_a_pause_says_pause() {
    let server = Server::start();
    plant_foreign_era(&server, "redismutex:{0}:era");
    let url = format!("{}?longest_lease=1h&after_failover=settle", server.url());
    for line in ["run -n k true", "ls", "inspect k", "doctor", "pause"] {
        let came = call(&url, &line.split(' ').collect::<Vec<_>>());
        let text = format!("{}{}", came.out, came.err).to_lowercase();
        assert!(came.code != 2 && text.contains("pause"), "{line}: {came:?}");
        assert!(!text.contains("settl"), "{line}: {came:?}");
    }
    assert!(call(&url, &["doctor", "--json"]).out.contains(r#""check":"settling""#));
}
