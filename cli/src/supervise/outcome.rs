//! The outcome of a command that ran under a lock.

/// The outcome of the command and its child processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandOutcome {
    /// The command exited with this code, and none of its processes remain, except with `--leave-background`.
    Exited(i32),
    /// The command was terminated because the lock was lost, and none of its processes remain.
    Lost,
    /// At least one of its processes could not be killed.
    Alive,
}
