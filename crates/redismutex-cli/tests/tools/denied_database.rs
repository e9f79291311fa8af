//! A user of Valkey 9.1 that has every permission, but for another database than the URL's.

use crate::support::{acl_advice, call, row};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Flavor, Server, patient};

#[test]
fn error_and_doctor_name_the_denied_database() {
    if Flavor::Valkey91.find_or_say("error_and_doctor_name_the_denied_database").is_none() {
        return;
    }
    let server = Server::builder().flavor(Flavor::Valkey91).start();
    let url = |database| patient(format!("redis://app:pw@{}/{database}", server.address()));
    // Without `@admin`, `doctor` cannot read which keys the user has.
    for commands in ["+@admin", "-@admin"] {
        let rules = ["reset", "on", ">pw", "~*", "&*", "+@all", commands, "db=1"];
        server.admin().acl_setuser("app", &rules);
        call(&url(1), &["run", "key", "true"]).code(0);
        // The client selects no database 0, so only a later command is denied there.
        for (database, doctor_code) in [(2, 70), (0, 1)] {
            let url = url(database);
            let mutex = RedisMutex::builder(&url).build().unwrap();
            let error = mutex.try_acquire("key").unwrap_err().to_string();
            let run = call(&url, &["run", "key", "true"]).code(70);
            let doctor = call(&url, &["doctor"]).code(doctor_code);
            for text in [&*error, &run.stderr, row(&doctor, "acl")] {
                assert!(text.contains(&format!("database {database}")), "{text}");
                assert!(text.contains("db=") && !text.contains("+@scripting"), "{text}");
            }
            assert!(acl_advice(&doctor, "app").is_empty(), "{doctor:?}");
            assert!(!doctor.stdout.contains("pattern"), "{doctor:?}");
        }
    }
}
