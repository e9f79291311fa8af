//! The subcommands that run no user command: inspection, monitoring, release and documentation.

pub(crate) mod completions;
mod confirm;
mod cursor;
pub(crate) mod doctor;
pub(crate) mod exporter;
mod forgotten_holder;
pub(crate) mod inspect;
mod json;
mod key_cache;
mod key_sampler;
mod locks;
pub(crate) mod ls;
pub(crate) mod man;
mod other_databases;
mod output;
pub(crate) mod pause;
#[cfg(feature = "pictures")]
pub(crate) mod pictures;
mod poller;
mod progress;
pub(crate) mod release;
mod scan;
mod survey;
mod table;
#[cfg(feature = "top")]
pub(crate) mod top;
mod turns;
pub(crate) mod wait;

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), crate::exit::Failure> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(work);
    thread.map(drop).map_err(|error| crate::exit::Failure::no_thread(&error))
}
