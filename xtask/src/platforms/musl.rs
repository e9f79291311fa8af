//! Tests and links with musl, the C library of Alpine and of the static program.

use std::path::Path;

use super::zig::Zig;
use crate::demo::Server;
use crate::run::{self, Result, program, root};
use crate::toolchain::Toolchain;
use crate::{servers, test};

const TARGET: &str = "x86_64-unknown-linux-musl";

/// The packages with the tests of the library and the command line.
const PACKAGES: &str = "-p redismutex-core -p redismutex -p redismutex-cli -p redismutex-compat";

pub(super) fn toolchain() -> Result<Toolchain> {
    Toolchain::find_or_source(TARGET)
}

/// The tests are static programs, so they run on a host without musl.
pub(super) fn test() -> Result {
    let zig = zig()?;
    let outcomes = [
        test::main_tests_of(&mut zig.cargo(&format!("test {PACKAGES}"), &[])),
        zig.linked("redismutex").and_then(|redismutex| run_as_pid_1(&redismutex)),
    ];
    run::all_passed(outcomes.into_iter().filter_map(Result::err).collect())
}

/// The extension uses the interpreter's C library, so it cannot share the static build.
pub(super) fn link_extension() -> Result {
    let zig = zig()?;
    run::run(&mut zig.cargo("build -p redismutex-python", &["-Ctarget-feature=-crt-static"]))?;
    zig.linked("lib_core.so").map(drop)
}

fn zig() -> Result<Zig> {
    Zig::install(toolchain()?, TARGET)
}

fn run_as_pid_1(redismutex: &Path) -> Result {
    servers::unpack("busybox-static")?;
    let server = Server::of(None)?;
    let mut jobs = program("sh");
    jobs.arg("xtask/src/platforms/pid_1.sh").arg(redismutex).arg(root().join(run::UNPACKED));
    run::run(jobs.env("REDISMUTEX_URL", &server.url))
}
