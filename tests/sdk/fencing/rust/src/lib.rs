//! Compiles the Rust examples in docs/sdks/fencing.md as doctests.
#![cfg_attr(doctest, doc = include_str!("../../../../../docs/sdks/fencing.md"))]
