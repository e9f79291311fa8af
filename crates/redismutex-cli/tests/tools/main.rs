//! The subcommands for operators, such as `ls`, `doctor` and `pause`, on real servers. Also checks
//! the program against its help, the manual and the last release.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[path = "../support/mod.rs"]
mod support;

mod acl;
mod alerts;
mod balancer;
mod cost;
mod cut_off;
mod declared_leases;
mod denied_database;
mod doctor;
mod doctor_cures;
mod doctor_failover;
mod doctor_requirements;
mod doctor_risks;
mod doctor_rules;
mod doctor_verdicts;
mod documents;
mod early_keys;
mod era_keys;
mod evaluated_help;
mod exporter;
mod exporter_grants;
mod fallback_wait;
mod first_mistakes;
mod help;
mod hiding_proxy;
mod inspect;
mod json;
mod known_facts;
mod limited_service;
mod limits;
mod long_wait;
mod ls;
mod obstacles;
mod one_address;
mod pause;
mod pause_word;
mod paused_server;
mod reference;
mod release;
mod released;
mod shares;
#[cfg(target_os = "linux")]
mod small_screen;
mod timeouts;
#[cfg(all(feature = "top", target_os = "linux"))]
mod top;
mod unserved_slot;
mod unusual_keys;
mod wait;
mod wait_out_pause;
mod wrong_scheme;
mod young_server;
