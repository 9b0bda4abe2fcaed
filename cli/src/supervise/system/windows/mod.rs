//! Windows process supervision: console events and job objects.

pub(crate) mod exec;
pub(crate) mod guard;
pub(crate) mod signals;
pub(crate) mod supervise;
