//! The server and the tools that come from the distribution's packages.

use std::fs;
use std::path::PathBuf;

use crate::run::{self, Result, root};

/// Package managers, and the command with which each installs a server.
const INSTALL_COMMANDS: &[(&str, &str)] = &[
    ("dnf", "sudo dnf install valkey"),
    ("zypper", "sudo zypper install valkey"),
    ("apt-get", "sudo apt-get install redis-server"),
    ("pacman", "sudo pacman -S valkey"),
    ("apk", "sudo apk add valkey"),
    ("brew", "brew install valkey"),
];

/// The sentence that says how to install a server on this system, for error messages.
pub(crate) fn install_advice() -> String {
    advice_for(|manager| run::on_path(manager).is_some())
}

fn advice_for(is_installed: impl Fn(&str) -> bool) -> String {
    match INSTALL_COMMANDS.iter().find(|(manager, _)| is_installed(manager)) {
        Some((_, command)) => format!("This installs one: {command}"),
        None => "Install Valkey or Redis".to_owned(),
    }
}

pub(crate) fn on_path() -> Option<PathBuf> {
    ["redis-server", "valkey-server"].into_iter().find_map(run::on_path)
}

/// The programs that tests and checks use, and their Debian packages.
const TOOLS: &[(&str, &str)] = &[
    ("ip", "iproute2"),
    ("faketime", "faketime"),
    ("busybox", "busybox"),
    ("zsh", "zsh"),
    ("fish", "fish"),
    ("lua5.4", "lua5.4"),
    ("luacheck", "lua-check"),
    ("shellcheck", "shellcheck"),
    ("openssl", "openssl"),
    ("ps", "procps"),
    ("gdb", "gdb"),
    ("sudo", "sudo"),
    ("setcap", "libcap2-bin"),
];

/// The programs whose packages would enable a service. Each has its own package, and any that it
/// needs installed.
const SERVICES: &[(&str, (&str, Option<&str>))] = &[
    ("redis-server", ("redis-server", Some("redis-tools"))),
    ("nutcracker", ("nutcracker", Some("libyaml-0-2"))),
    ("systemd-analyze", ("systemd", Some("libsystemd-shared"))),
    ("promtool", ("prometheus", None)),
];

/// The packages of the programs that are not on the `PATH`.
fn missing<T: Copy>(list: &[(&str, T)]) -> impl Iterator<Item = T> {
    list.iter().filter(|(program, _)| run::on_path(program).is_none()).map(|(_, it)| *it)
}

/// As root, installs the missing [`TOOLS`] with apt, and unpacks the missing [`SERVICES`] into
/// [`run::UNPACKED`]. Otherwise only names them.
pub(crate) fn install_tools() -> Result {
    let tools: Vec<_> = missing(TOOLS).collect();
    let (services, dependencies): (Vec<_>, Vec<_>) = missing(SERVICES).unzip();
    let dependencies: Vec<_> = dependencies.into_iter().flatten().collect();
    let packages = [&*tools, &*services].concat().join(" ");
    if packages.is_empty() {
        return Ok(());
    }
    if run::on_path("apt-get").is_none() || !rustix::process::geteuid().is_root() {
        println!("  tests that need these Debian packages are left out: {packages}");
        return Ok(());
    }
    println!("  fetching {packages}");
    run::quietly(apt().arg("update"))?;
    let install = ["install", "-y", "--no-install-recommends"];
    run::quietly(apt().args(install).args(tools).args(&dependencies))?;
    // The dependencies are unpacked too, because `redis-server` is a relative link into its own.
    services.iter().chain(&dependencies).try_for_each(|package| unpack(package))
}

/// Unpacks a Debian package into [`run::UNPACKED`], which needs no root.
pub(crate) fn unpack(package: &str) -> Result {
    let downloads = root().join(run::UNPACKED).join("downloads");
    let _ = fs::remove_dir_all(&downloads);
    fs::create_dir_all(&downloads).map_err(|error| format!("{}: {error}", downloads.display()))?;
    run::quietly(apt().args(["download", package]).current_dir(&downloads))?;
    let archive = crate::installs::artifact(&downloads, "deb")?;
    run::quietly(run::program("dpkg-deb").arg("--extract").arg(archive).arg(run::UNPACKED))
        .map(drop)
}

fn apt() -> std::process::Command {
    let mut apt = run::program("apt-get");
    apt.arg("-qq").env("DEBIAN_FRONTEND", "noninteractive");
    apt
}

#[cfg(test)]
mod tests {
    use super::advice_for;

    #[test]
    fn advice_names_only_a_package_manager_that_is_installed() {
        assert!(advice_for(|manager| manager == "dnf").ends_with("sudo dnf install valkey"));
        assert_eq!(advice_for(|_| false), "Install Valkey or Redis");
    }
}
