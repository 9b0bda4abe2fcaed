//! Error kinds, shared by all language bindings.

use std::fmt;

/// Passes every kind to a macro: its variant, its name, its predicate, and whether it is transient.
///
/// `cargo xtask docs` copies the first paragraph of each comment to `docs/reference/errors.md`, so that paragraph
/// must suit every language.
macro_rules! with_error_kinds {
    ($declare:ident) => {
        $declare! {
            /// The wait or the deadline elapsed. The lock was not acquired.
            Timeout = "timeout", is_timeout, transient: true;
            /// The server is at a limit or a quota, is shutting down, or lost leadership, or the request lost its
            /// queue position. The lock was not acquired or not renewed.
            Busy = "busy", is_busy, transient: true;
            /// No leader responded in time. An acquire was not sent, or was cancelled and any late grant is
            /// released. A renewal is unconfirmed.
            NotConnected = "not_connected", is_not_connected, transient: true;
            /// The acquire was sent and its outcome is unknown. Do not enter the critical section.
            ///
            /// [`TicketError::verify`](crate::TicketError::verify) can resolve it.
            Indeterminate = "indeterminate", is_indeterminate, transient: true;
            /// The grant arrived expired, revoked or with too little lease time remaining, and the lock was
            /// released. Retry, or request a longer lease.
            InsufficientLease = "insufficient_lease", is_insufficient_lease, transient: true;
            /// The lock is not held under this token: the lease expired, or the lock was already released or
            /// adopted. Another client may have held it since.
            NotHeld = "not_held", is_not_held, transient: false;
            /// The outcome of the release is unknown: no response arrived, or the response to the first attempt was
            /// lost. At worst, the lease expires.
            ReleaseUnconfirmed = "release_unconfirmed", is_release_unconfirmed, transient: true;
            /// The server rejected the credential, or denied access to the key.
            Auth = "auth", is_auth, transient: false;
            /// The TLS handshake failed, or the server's or the client's certificate is untrusted.
            Tls = "tls", is_tls, transient: false;
            /// The server's fencing domain differs from the expected one, or the servers are mismatched. Check the
            /// address list.
            WrongDomain = "wrong_domain", is_wrong_domain, transient: false;
            /// An argument is invalid. Nothing was sent.
            InvalidInput = "invalid_input", is_invalid_input, transient: false;
            /// The client has `max_pending` pending requests, or the process lacks a resource such as a file
            /// descriptor or a thread. Nothing was sent.
            ClientCapacity = "client_capacity", is_client_capacity, transient: true;
            /// The client is closed.
            Closed = "closed", is_closed, transient: false;
            /// The server lacks a required protocol extension or does not support the request, or its cluster has
            /// not finished an upgrade.
            Unsupported = "unsupported", is_unsupported, transient: false;
        }
    };
}

pub(crate) use with_error_kinds;

macro_rules! declare_enum {
    ($($(#[$doc:meta])* $kind:ident = $name:literal, $predicate:ident, transient: $transient:literal;)*) => {
        /// The category of an error. Each kind calls for different handling.
        ///
        /// Deliberately exhaustive: every caller has to decide how to handle a new kind.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum ErrorKind {
            $($(#[$doc])* $kind,)*
        }

        impl ErrorKind {
            /// All error kinds.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$kind),*];

            /// Returns `true` if the same call may succeed later without a change to the program or its
            /// configuration.
            ///
            /// ```
            /// use ticketing::ErrorKind;
            /// assert!(ErrorKind::Busy.is_transient() && !ErrorKind::Auth.is_transient());
            /// ```
            #[must_use]
            pub const fn is_transient(self) -> bool {
                match self {
                    $(Self::$kind => $transient,)*
                }
            }

            /// Returns the name of the kind, which is the same in every language.
            ///
            /// ```
            /// assert_eq!(ticketing::ErrorKind::NotConnected.as_str(), "not_connected");
            /// ```
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

with_error_kinds!(declare_enum);

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
