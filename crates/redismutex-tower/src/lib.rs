// `crates/documents` runs the README's examples, against a private server.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "axum")]
mod extract;
mod layer;
mod refusal;

#[cfg(feature = "axum")]
pub use extract::{ExtractedKey, LockKey};
pub use layer::{MutexLayer, MutexService, OnUnavailable};
