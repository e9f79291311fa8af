//! Stops `cargo xtask` with the remedy if the compiler is too old. Cargo's own check names no
//! remedy, so the alias turns it off.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let rustc = std::env::var_os("RUSTC").expect("Cargo names the compiler");
    let output = Command::new(rustc).arg("--version").output().expect("the compiler runs");
    let found = String::from_utf8_lossy(&output.stdout);
    let needed = env!("CARGO_PKG_RUST_VERSION");
    let minor = |version: &str| version.split('.').nth(1)?.parse::<u32>().ok();
    if minor(&found) < minor(needed) {
        println!(
            "cargo::error=redismutex needs Rust {needed} or newer, and this is {}. Run `rustup \
             update`, or install Rust from https://rustup.rs",
            found.trim()
        );
    }
}
