//! Clients that use up descriptors or memory.
