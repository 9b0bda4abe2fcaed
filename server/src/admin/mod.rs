//! What an operator sees: health, status and metrics, over HTTP.

mod audit;
pub(crate) mod caller;
mod certificates;
mod commit;
pub(crate) mod forced_releases;
pub(crate) mod lateness;
mod limits;
mod listener;
mod locks;
mod members;
mod metrics;
mod moment;
mod operations;
pub(crate) mod pages;
mod secret;
mod selection;
pub(crate) mod state;
mod status_page;
mod warnings;
