//! Admin mutations and reads under faults.
