//! The failover rules on real servers, slowly: `cargo xtask slow failovers --rules`.

mod confirmation;
mod late_client;
mod one_address;
