//! Membership changes. After `init`, the log defines the members, and `--cluster` only helps to find them.
//!
//! - [`requests`]: an operator commits or aborts a [plan](crate::types::plan).
//! - [`admission`]: an empty process gets a new node ID. Replacing a failed node needs no plan.
//! - [`step`]: any leader derives the next step from replicated state, and the [`reconciler`] takes it.
//!
//! All three decide on a [`view`], and write only after they have confirmed that it is still current.

mod admission;
mod catch_up;
mod expiry;
pub(crate) mod fitness;
pub(crate) mod invitation;
pub(crate) mod progress;
mod readiness;
pub(crate) mod reconciler;
mod requests;
mod step;
mod view;
pub(crate) mod voters;
