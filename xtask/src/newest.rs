//! `cargo xtask newest`: proves the names that the Python package borrows against the newest
//! release of each library. The gate pins them, and users upgrade before we do.

use std::path::Path;

use crate::python::Venv;
use crate::run::{self, Result, root};
use crate::test::Suite;

/// The libraries that have a module in `python/python/redismutex/_borrowed`, and valkey-py, which
/// shares that of redis-py. APScheduler 4 is not supported.
const LIBRARIES: &[&str] = &[
    "apscheduler<4",
    "asgiref",
    "celery",
    "django",
    "eventlet",
    "flask-redis",
    "gevent",
    "gunicorn",
    "mock",
    "redis",
    "sqlalchemy[asyncio]",
    "valkey",
    "werkzeug",
    "wrapt",
];

/// With it, the tests reach Django's backend for PostgreSQL.
const DRIVER: &str = "psycopg[binary]";

pub(crate) fn command() -> Result {
    // An environment of its own leaves the versions of the gate alone.
    let venv = Venv::create(Path::new("python3"), root().join("target/newest"))?;
    venv.install(Suite::Main)?;
    run::run(venv.pip_install().arg("--upgrade").args(LIBRARIES).arg(DRIVER))?;
    run::run(&mut venv.command("pip list --disable-pip-version-check"))?;
    let mut pytest = venv.command("pytest -q -rs -n 2 python/tests/borrowed");
    Suite::Main.choose_server(&mut pytest)?;
    run::run(&mut pytest)
}
