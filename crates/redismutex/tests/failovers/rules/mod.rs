//! The failover rules on real servers, slowly: `cargo xtask failovers --rules`.

mod confirmation;
mod late_client;
mod one_address;
