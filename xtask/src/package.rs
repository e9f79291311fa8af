//! `cargo xtask package`: builds the static program, its container image, and a Debian package with
//! manual pages, completions and the files of `deploy/`.

use std::fs;
use std::path::Path;

use crate::run::{Result, built, cargo, on_path, program, quietly, read, root, run, write};
use crate::{image, notices};

/// What we publish is built with LTO. The profile has none, because users wait for it.
pub(crate) const LTO: [(&str, &str); 1] = [("CARGO_PROFILE_RELEASE_LTO", "thin")];

const DIR: &str = "target/package";
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/redismutex"),
    ("zsh", "usr/share/zsh/vendor-completions/_redismutex"),
    ("fish", "usr/share/fish/vendor_completions.d/redismutex.fish"),
];

/// The text before the MIT licence in Debian's `copyright` file.
const COPYRIGHT: &str = "redismutex

You may choose the Apache License 2.0, /usr/share/common-licenses/Apache-2.0, or the MIT License:

";

/// Builds all artifacts for `target`, by default for the host's architecture.
pub(crate) fn command(target: Option<String>) -> Result {
    let target = target.unwrap_or_else(|| format!("{}-unknown-linux-musl", std::env::consts::ARCH));
    let options = ["--release", "--locked", "-p", "redismutex-cli", "--target", &target];
    run(cargo().arg("build").args(options).envs(LTO))?;
    let dir = root().join(DIR);
    let built = built()?.join(&target);
    // Start with an empty directory, or leftovers of an earlier build would be packaged.
    let _ = fs::remove_dir_all(&dir);
    let tree = dir.join("tree");
    let installed = tree.join("usr/bin/redismutex");
    write(&installed, &read(&built.join("release/redismutex"))?)?;
    quietly(program("chmod").arg("755").arg(&installed))?;
    quietly(program(&installed).args(["man", "--dir"]).arg(tree.join("usr/share/man/man1")))?;
    for (shell, file) in COMPLETIONS {
        let text = quietly(program(&installed).args(["completions", shell]))?;
        write(&tree.join(file), text.as_bytes())?;
    }
    fs::copy(&installed, dir.join("redismutex")).map_err(|error| format!("{DIR}: {error}"))?;
    for file in ["LICENSE-APACHE", "LICENSE-MIT", notices::FILE] {
        write(&dir.join(file), read(&root().join(file))?)?;
    }
    image::build(DIR)?;
    if on_path("dpkg-deb").is_none() {
        println!("no Debian package: there is no dpkg-deb here");
        return Ok(());
    }
    // Debian policy requires compressed manual pages.
    quietly(program("gzip").args(["-9nr"]).arg(tree.join("usr/share/man")))?;
    quietly(program("cp").args(["-R", "deploy"]).arg(tree.join("usr/share/redismutex")))?;
    let licence = read(&root().join("LICENSE-MIT"))?;
    // The notices go into `copyright`, the only document that Debian's slim images keep.
    let notices = read(&root().join(notices::FILE))?;
    let copyright = [COPYRIGHT.as_bytes(), &licence, b"\n", &notices].concat();
    write(&tree.join("usr/share/doc/redismutex/copyright"), &copyright)?;
    write(&tree.join("DEBIAN/control"), control(&installed, &target)?.as_bytes())?;
    run(program("dpkg-deb").args(["--root-owner-group", "--build"]).arg(&tree).arg(&dir))
}

/// The Debian `control` file. It has no dependencies: the program is static, and the server may be
/// remote.
fn control(installed: &Path, target: &str) -> Result<String> {
    let said = quietly(program(installed).arg("--version"))?;
    let version = said.split_whitespace().last().unwrap_or_default();
    let architecture = if target.starts_with("aarch64") { "arm64" } else { "amd64" };
    let homepage =
        crate::run::repository().map(|url| format!("Homepage: {url}\n")).unwrap_or_default();
    Ok(format!(
        "Package: redismutex
Version: {version}
Architecture: {architecture}
Maintainer: The redismutex developers
Section: admin
Priority: optional
Recommends: ca-certificates
Suggests: valkey-server | redis-server
{homepage}Description: run any program under a lock that all machines share
 Acquires a lock on a Redis or Valkey server, runs the program, releases the lock.
 Shows who holds what, and runs a job once in each period on whichever host is up.
"
    ))
}
