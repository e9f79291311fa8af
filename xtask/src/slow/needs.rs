//! The programs and privileges that each slow check needs, and cannot fetch into `target/`.

use super::Check;
use crate::run::{self, Result, program};
use crate::{platforms, windows};

#[derive(Clone, Copy)]
enum Need {
    Linux,
    /// A program on the `PATH`, and how to get it.
    Program(&'static str, &'static str),
    /// A network namespace that the host's root owns.
    Root,
    /// A network namespace of any owner.
    Namespace,
}

const IP: Need = Need::Program("ip", "install the package iproute2");
const NFT: Need = Need::Program("nft", "install the package nftables");
const NSENTER: Need = Need::Program("nsenter", "install the package util-linux");
const SETPRIV: Need = Need::Program("setpriv", "install the package util-linux");
const OPENSSL: Need = Need::Program("openssl", "install the package openssl");
const PS: Need = Need::Program("ps", "install the package procps");
const CARGO_FUZZ: Need = Need::Program("cargo-fuzz", "run `cargo install cargo-fuzz`");
const WINE: Need = Need::Program("wine", "install the packages wine and wine64");
const MINGW: Need =
    Need::Program("x86_64-w64-mingw32-gcc", "install the package gcc-mingw-w64-x86-64-posix");

/// Fails with the first thing that `check` needs and this machine lacks.
pub(super) fn require(check: &Check) -> Result {
    let needs: &[Need] = match check {
        Check::Partitions => &[Need::Linux, Need::Root, IP, NFT, NSENTER, SETPRIV],
        Check::Recovery(_) | Check::Tokens { .. } => &[Need::Linux, Need::Namespace, IP, OPENSSL],
        Check::Frameworks { .. } => &[Need::Linux, Need::Namespace, IP],
        Check::Growth { .. } | Check::Platforms { .. } => &[Need::Linux],
        Check::Windows { only } if only.as_deref() == Some("check") => &[Need::Linux, MINGW],
        Check::Windows { .. } => &[Need::Linux, MINGW, WINE],
        Check::Fuzz { .. } => &[CARGO_FUZZ],
        Check::Stress(_) => &[PS],
        Check::Lowest => &[OPENSSL],
        _ => &[],
    };
    needs.iter().try_for_each(|need| need.require())?;
    match check {
        Check::Platforms { only: Some(step) } => platforms::require_toolchain(step),
        Check::Windows { .. } => windows::require_std(),
        _ => Ok(()),
    }
}

impl Need {
    fn require(self) -> Result {
        let unshare = |options: &[&str]| run::quietly(program("unshare").args(options).arg("true"));
        match self {
            Self::Linux if cfg!(target_os = "linux") => Ok(()),
            Self::Linux => Err("needs Linux".to_owned()),
            Self::Program(name, _) if run::on_path(name).is_some() => Ok(()),
            Self::Program(name, remedy) => Err(format!("needs `{name}`: {remedy}")),
            Self::Root => unshare(&["--net"])
                .map(drop)
                .map_err(|why| format!("needs root, to make network namespaces ({why})")),
            Self::Namespace => Self::Root.require().or_else(|_| {
                unshare(&["--map-root-user", "--net"])
                    .map(drop)
                    .map_err(|why| format!("needs root or user namespaces ({why})"))
            }),
        }
    }
}
