//! Optional extensions to the base protocol.

/// Whether extension 1 was negotiated in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Extension {
    /// Base version 1: `G`, `C`, `P` and `V` are unknown ops.
    #[default]
    Off,
    /// Extension 1.
    On,
}

/// A set of extensions, either offered by one side or negotiated for a connection.
///
/// ```
/// use ticketing_protocol::Extensions;
///
/// let (offered, wanted) = (Extensions::ALL, Extensions::FIRST);
/// let agreed = offered.common(wanted);
/// assert!(agreed.has(Extensions::FIRST) && !agreed.has(Extensions::PLACES));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extensions(u8);

impl Extensions {
    /// Only the base protocol.
    pub const NONE: Self = Self(0);
    /// Extension 1.
    pub const FIRST: Self = Self(1);
    /// Extension 2 (queue positions survive a reconnect) and extension 1, which it requires.
    pub const PLACES: Self = Self(3);
    /// Extension 3 (lease renewal) and extension 1, which it requires.
    pub const RENEWALS: Self = Self(5);
    /// Every extension that this crate supports.
    pub const ALL: Self = Self(7);

    /// Returns the intersection of the two sets.
    #[must_use]
    pub const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns whether this set includes all of `others`.
    #[must_use]
    pub const fn has(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }

    /// Builds a set from announced extension numbers, ignoring those whose prerequisite is missing.
    pub(crate) fn announced(numbers: impl Iterator<Item = u8>) -> Self {
        let bits = numbers.fold(0, |bits, number| match number {
            b'1' => bits | 1,
            b'2' => bits | 2,
            b'3' => bits | 4,
            _ => bits,
        });
        if bits & 1 == 0 { Self::NONE } else { Self(bits) }
    }

    /// Returns the handshake fields that announce this set.
    pub(crate) const fn fields(self) -> &'static str {
        match self.0 {
            0 => "",
            1 => ";ext=1",
            3 => ";ext=1;ext=2",
            5 => ";ext=1;ext=3",
            _ => ";ext=1;ext=2;ext=3",
        }
    }

    pub(crate) const fn of(extension: Extension) -> Self {
        match extension {
            Extension::Off => Self::NONE,
            Extension::On => Self::FIRST,
        }
    }
}

impl From<Extension> for Extensions {
    fn from(extension: Extension) -> Self {
        Self::of(extension)
    }
}
