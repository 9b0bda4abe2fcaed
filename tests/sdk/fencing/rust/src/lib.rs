//! Compiles the Rust examples in docs/fencing.md as doctests.
#![cfg_attr(doctest, doc = include_str!("../../../../../docs/fencing.md"))]
