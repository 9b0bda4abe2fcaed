//! The fencing SQL and its decision rule.
