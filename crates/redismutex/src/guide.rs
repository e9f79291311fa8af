//! Pages of documentation, without any code.
// `crates/documents` runs their examples, against a private server.

#[cfg_attr(not(doctest), doc = include_str!("../guide/switching.md"))]
pub mod switching {}

#[cfg_attr(not(doctest), doc = include_str!("../guide/recipes.md"))]
pub mod recipes {}

#[cfg_attr(not(doctest), doc = include_str!("../guide/rare-conditions.md"))]
pub mod rare_conditions {}
