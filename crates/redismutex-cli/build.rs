//! Stops a build for Windows with one message, instead of an error for each Unix call, and
//! decides whether the system calls that only Linux has are used.

// Cargo.toml has the reason for this dependency.
use syn as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(has_linux_calls)");
    let is_linux = std::env::var_os("CARGO_CFG_TARGET_OS").is_some_and(|os| os == "linux");
    if is_linux && !cfg!(redismutex_other_unix) {
        println!("cargo::rustc-cfg=has_linux_calls");
    }
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the redismutex command line needs Unix signals and process groups: on \
             Windows, install it in WSL, or use the Rust library or the Python package"
        );
    }
}
