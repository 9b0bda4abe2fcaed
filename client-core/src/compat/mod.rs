//! Items that exist only so that programs written for earlier releases keep compiling.

pub mod embed;
mod fencing;
mod grant;

pub use grant::{ExtendedGrant, Grant};

use crate::blocking;
use crate::builder::Builder;
/// Former name of [`Secret`](crate::Secret).
#[doc(hidden)]
pub use crate::config::options::Secret as Token;

impl Builder {
    /// Former name of [`secret`](Self::secret). Set only one of the two.
    #[doc(hidden)]
    pub fn token(self, secret: impl Into<Token>) -> Self {
        self.legacy_secret(secret)
    }
}

impl blocking::Builder {
    /// Former name of [`secret`](Self::secret). Set only one of the two.
    #[doc(hidden)]
    pub fn token(self, secret: impl Into<Token>) -> Self {
        Self(self.0.legacy_secret(secret))
    }
}
