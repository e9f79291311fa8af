//! `cargo xtask slow frameworks`: tests with other people's Python software that are too slow for
//! the gate, or need packages that it does not install.

mod isolated;

use self::isolated::Isolated;
use crate::python::Venv;
use crate::run::{self, Result};
use crate::servers;
use crate::test::Suite;

type Step = fn(&Isolated) -> Result;

pub(crate) const STEPS: &[(&str, Step)] = &[
    ("queues", job_queues),
    ("packages", packages),
    ("clients", clients),
    ("transactions", transactions),
    ("neighbours", neighbours),
    ("tenants", tenants),
    ("faults", faults),
    ("rates", rates),
    ("web", web),
    ("production", production),
];

/// The job queues of `docs/integrations/job-queues.md`: each one's heading there, and its package.
const JOB_QUEUES: &[(&str, &str)] = &[
    ("RQ", "rq==3.1.0"),
    ("Dramatiq", "dramatiq==2.2.1"),
    ("arq", "arq==0.28.0"),
    ("Taskiq", "taskiq-redis==1.2.4"),
];

/// The packages that `docs/switching/redis-py.md` runs on `patch_redis_py`, and python-redis-lock.
const PACKAGES: &[&str] = &[
    "celery-once==3.0.1",
    "celery-redbeat==2.4.2",
    "django-redis==7.0.0",
    "dogpile.cache==1.5.0",
    "kombu==5.7.0",
    "python-redis-lock==4.0.1",
    "taskiq-redis==1.2.4",
];

/// Dask pickles the lock that it is given.
const DASK: &str = "dask[array,distributed]==2027.1.0";

/// The packages that change how Django makes keys or ends transactions.
const DJANGO_NEIGHBOURS: &[&str] =
    &["django==5.2.20", "django-cachalot==2.9.1", "django-cacheops==7.2", "django-tenants==4.1.3"];

/// The packages that send a Celery task to its tenant's schema, with the gate's Django and Celery.
const CELERY_TENANTS: &[&str] =
    &["celery==5.7.0", "django==5.2.20", "django-tenants==4.1.3", "tenant-schemas-celery==5.0.0"];

/// This FastAPI ends a dependency before it sends a stream.
const OLDER_FASTAPI: &[&str] = &["fastapi==0.115.14", "starlette==0.46.2"];

/// The tracing agents that are too heavy for the gate.
const AGENTS: &[&str] = &["ddtrace==4.18.1", "elastic-apm==6.26.3", "newrelic==14.5.0"];

/// The tools that wrap sockets only to watch them.
const SOCKET_WATCHERS: &[&str] = &["aiocop==1.2.1", "blockbuster==1.5.29"];

/// The supported versions besides those of the gate.
const OLDER_DJANGO: &[&str] = &["django==4.2.30", "django==5.0.14", "django==5.1.15"];
const NEWER_DJANGO: &[&str] = &["django==6.0.11", "django==6.1.4"];
const OLDER_SQLALCHEMY: &str = "sqlalchemy==2.0.59";

/// The oldest asgiref that a supported Django accepts. The gate has the newest.
const OLDEST_ASGIREF: &[&str] = &["django==4.2.30", "asgiref==3.6.0"];

pub(crate) fn command(only: Option<&str>) -> Result {
    let venv = Isolated::new(Venv::with_package(Suite::Rest)?)?;
    run::each_step(STEPS, only, |step| step(&venv))
}

/// Runs Celery's recipes with up to 200 tasks and through outages, and each other job queue's
/// recipe in its worker.
fn job_queues(venv: &Isolated) -> Result {
    let mut rate = venv.command("pytest -q -s python/tests/integrations/test_celery_rate.py");
    run::run(rate.env("REDISMUTEX_TEST_JOBS", "200"))?;
    run::run(&mut venv.command("pytest -q -n 3 python/tests/slow/celery_outages.py"))?;
    JOB_QUEUES.iter().try_for_each(|(name, package)| {
        let line = format!("pytest -q python/tests/slow/job_queues.py -k queue_{name}");
        venv.test_with(&[package], &line)
    })
}

/// Runs packages on `patch_redis_py`, and Django sites through a kill and through restarts.
fn packages(venv: &Isolated) -> Result {
    venv.test_with(PACKAGES, "pytest -q -n 3 python/tests/slow/packages.py")?;
    venv.test_with(&[DASK], "pytest -q python/tests/slow/dask_lock.py")?;
    run::run(&mut venv.command("pytest -q -n 4 -rP python/tests/slow/django_dead_holder.py"))?;
    run::run(&mut venv.command("pytest -q -s python/tests/slow/django_restart.py"))
}

/// Runs clients under tracing agents and socket watchers, and the lock tests of the newest redis-py
/// and valkey-py. Those of valkey-py need a Valkey server.
fn clients(venv: &Isolated) -> Result {
    // ddtrace's pytest plugin would start the agent in pytest itself, where telemetry is not off.
    let line = "pytest -q --disable-plugin-autoload -p timeout -p asyncio \
                python/tests/slow/tracing_agents.py";
    venv.test_with(AGENTS, line)?;
    venv.test_with(SOCKET_WATCHERS, "pytest -q -n 3 python/tests/slow/socket_watchers.py")?;
    let mut pytest = venv.command("pytest -q -s python/tests/slow/client_suites.py");
    pytest.env("REDISMUTEX_TEST_SOURCES", venv.download_sources(&["redis", "valkey"])?);
    Suite::Main.choose_server(&mut pytest)?;
    run::run(&mut pytest)
}

/// Runs the tests of transactions on each version, because `atomic=` reads Django's private
/// attributes and `transaction_lock` hooks SQLAlchemy's private `Session._is_clean`. The tests of
/// Django's tenants run on each version too.
fn transactions(venv: &Isolated) -> Result {
    let tests =
        |prefix| format!("pytest -q -n 3 -o python_files={prefix}*.py python/tests/integrations");
    servers::fetch_postgres()?;
    venv.test_with(&[OLDER_SQLALCHEMY], &tests("test_sqlalchemy"))?;
    let django = tests("test_django_");
    OLDER_DJANGO.iter().try_for_each(|version| venv.test_with(&[version], &django))?;
    // Django 6 does not run on the oldest Python of the gate.
    let prefix = servers::fetch_tools("python-for-django", "python=3.13", None)?;
    let venv = Venv::create(&prefix.join("bin/python3"), prefix.join("venv"))?;
    venv.install(Suite::Rest)?;
    let venv = Isolated::new(venv)?;
    NEWER_DJANGO.iter().try_for_each(|version| venv.test_with(&[version], &django))
}

/// Runs Django sites with tenants, two databases and ORM caches, under gunicorn and uvicorn.
fn neighbours(venv: &Isolated) -> Result {
    servers::fetch_postgres()?;
    venv.test_with(DJANGO_NEIGHBOURS, "pytest -q -s python/tests/slow/django_neighbours.py")
}

/// Runs the whole table of Django's tenants, with the newest asgiref and the oldest, and Celery's
/// tasks in the schemas of django-tenants.
fn tenants(venv: &Isolated) -> Result {
    servers::fetch_postgres()?;
    venv.test_with(CELERY_TENANTS, "pytest -q python/tests/slow/celery_tenants.py")?;
    let line = "pytest -q -n 2 -rP python/tests/slow/django_tenants.py";
    run::run(&mut venv.command(line))?;
    venv.test_with(OLDEST_ASGIREF, line)
}

/// Runs the fault tests of Celery and APScheduler with 1 000 jobs each, and those of single flight
/// in web servers with 30 s of load after each recovery.
fn faults(venv: &Isolated) -> Result {
    let mut pytest = venv.command(
        "pytest -q -s python/tests/integrations/test_frameworks_under_faults.py \
         python/tests/patterns/test_flight_in_web_servers.py",
    );
    run::run(pytest.env("REDISMUTEX_TEST_JOBS", "1000").env("REDISMUTEX_TEST_LOAD_SECONDS", "30"))
}

/// Runs the examples of a rate limit for axum and FastAPI through outages of their server.
fn rates(venv: &Isolated) -> Result {
    run_with_axum_service(venv, "pytest -q -n 2 -rP python/tests/slow/rate_limits.py")
}

/// `cargo xtask bench --frameworks`: prints how long the recipes for rate limits delay other work.
pub(crate) fn benchmark() -> Result {
    let venv = Isolated::new(Venv::with_package(Suite::Rest)?)?;
    run_with_axum_service(&venv, "python python/bench/frameworks.py")
}

fn run_with_axum_service(venv: &Isolated, line: &str) -> Result {
    let example = ["build", "--quiet", "-p", "redismutex-tower", "--example", "rate_limit"];
    run::run(run::cargo().args(example))?;
    let service = run::built()?.join("debug/examples/rate_limit");
    run::run(venv.command(line).env("REDISMUTEX_TEST_RATE_LIMIT", service))
}

/// Runs the recipes for web requests through outages, and those for streams behind a middleware.
fn web(venv: &Isolated) -> Result {
    let line = "pytest -q -n 4 python/tests/slow/web_outages.py \
                python/tests/integrations/test_web_streams.py";
    run::run(&mut venv.command(line))?;
    // The filter also leaves out the recipes with `scope="function"` or an endpoint that yields.
    venv.test_with(OLDER_FASTAPI, &format!("{line} -k fastapi"))
}

/// Runs the settings of `docs/operations/production.md` through a restart and an outage.
fn production(venv: &Isolated) -> Result {
    run::run(&mut venv.command("pytest -q -n 8 python/tests/slow/production_settings.py"))
}
