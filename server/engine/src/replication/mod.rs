//! The path of a batch: the commit pipeline, its log record, and the table that every node applies it to.

mod bytes;
pub(crate) mod epoch;
pub(crate) mod pipeline;
pub mod record;
pub(crate) mod replica;
pub(crate) mod table;
