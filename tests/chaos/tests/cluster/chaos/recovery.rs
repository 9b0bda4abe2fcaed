//! Nodes restored from old copies, and disaster recovery.
