//! Settings and messages say "pause".

use crate::support::{call, plant_foreign_era, young_server};
use redismutex_testkit::Server;

#[test]
fn both_policies_take_pause_and_their_errors_name_it() {
    let server = Server::start();
    for setting in ["after_restart", "after_failover"] {
        let run =
            |word| call(&format!("{}?{setting}={word}", server.bare_url()), &["run", "k", "true"]);
        for word in ["pause", "PAUSE", "grant_at_once"] {
            let output = run(word);
            assert_eq!(output.code, 0, "{setting}={word}: {output:?}");
        }
        let output = run("wait");
        let remedy = format!("{setting} has to be pause");
        assert!(output.code == 2 && output.stderr.contains(&remedy), "{output:?}");
        run("settle").code(2).stderr_has(&format!("write {setting}=pause"));
    }
}

#[test]
fn every_message_about_a_pause_says_pause() {
    let server = young_server();
    plant_foreign_era(&server, "redismutex:{0}:era");
    let url = format!("{}&longest_lease=1h&after_failover=pause", server.url());
    for line in ["run -n k true", "ls", "inspect k", "doctor", "pause"] {
        let output = call(&url, &line.split(' ').collect::<Vec<_>>());
        let text = format!("{}{}", output.stdout, output.stderr).to_lowercase();
        assert!(output.code != 2 && text.contains("pause"), "{line}: {output:?}");
        assert!(!text.contains("settl"), "{line}: {output:?}");
    }
    assert!(call(&url, &["doctor", "--json"]).stdout.contains(r#""check":"settling""#));
}
