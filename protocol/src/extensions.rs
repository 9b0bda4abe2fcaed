//! Optional extensions to the base protocol.

/// A set of extensions, either offered by one side or negotiated for a connection.
///
/// ```
/// use ticketing_protocol::Extensions;
///
/// let (offered, wanted) = (Extensions::CURRENT, Extensions::FIRST);
/// let agreed = offered.common(wanted);
/// assert!(agreed.has(Extensions::FIRST) && !agreed.has(Extensions::PLACES));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extensions(u16);

impl Extensions {
    /// Only the base protocol.
    pub const NONE: Self = Self(0);
    /// Extension 1.
    pub const FIRST: Self = Self(1);
    /// Extension 2 (queue positions survive a reconnect) and extension 1, which it requires.
    pub const PLACES: Self = Self(3);
    /// Extension 3 (lease renewal) and extension 1, which it requires.
    pub const RENEWALS: Self = Self(5);
    /// Extension 4 (shared locks and long waits) and extension 1, which it requires.
    pub const SHARES: Self = Self(0b00_1001);
    /// Extension 5 (leader election) and extensions 1, 3 and 4, which it requires.
    pub const ELECTIONS: Self = Self(0b01_1101);
    /// Extension 6 (revocation notices) and extension 1, which it requires.
    pub const REVOCATIONS: Self = Self(0b10_0001);
    /// Extension 7 (member lists) and extension 1, which it requires.
    pub const MEMBERS: Self = Self(0b100_0001);
    /// Extension 8 (deferred release) and extensions 1 and 4, which it requires.
    pub const DEFERRALS: Self = Self(0b1000_1001);
    /// Extension 9 (adoption) and extensions 1, 3 and 4, which it requires.
    pub const ADOPTIONS: Self = Self(0b1_0000_1101);
    /// Extension 10 (chained acquires) and extensions 1 and 4, which it requires.
    pub const CHAINS: Self = Self(0b10_0000_1001);
    /// Extension 11 (holder reports) and extension 1, which it requires.
    pub const HOLDERS: Self = Self(0b100_0000_0001);
    /// Every extension that the types in [`frame`](crate::frame) support. The set grows in later releases.
    pub const CURRENT: Self = Self(0b111_1111_1111);

    /// Each extension's handshake field, and the extension with its prerequisites. Extension N is bit N - 1.
    const EACH: [(&'static str, Self); 11] = [
        (";ext=1", Self::FIRST),
        (";ext=2", Self::PLACES),
        (";ext=3", Self::RENEWALS),
        (";ext=4", Self::SHARES),
        (";ext=5", Self::ELECTIONS),
        (";ext=6", Self::REVOCATIONS),
        (";ext=7", Self::MEMBERS),
        (";ext=8", Self::DEFERRALS),
        (";ext=9", Self::ADOPTIONS),
        (";ext=10", Self::CHAINS),
        (";ext=11", Self::HOLDERS),
    ];

    /// Returns the union of the two sets.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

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

    /// Builds a set from the fields of a handshake line, without their semicolons. It ignores an extension whose
    /// prerequisite is missing.
    pub(crate) fn announced<'a>(fields: impl Iterator<Item = &'a [u8]>) -> Self {
        let bit_of =
            |field| Self::EACH.iter().position(|(known, _)| known.as_bytes().get(1..) == Some(field));
        let announced = Self(fields.filter_map(bit_of).fold(0, |bits, bit| bits | (1 << bit)));
        let each = Self::EACH.into_iter().map(|(_, extension)| extension);
        each.filter(|&extension| announced.has(extension)).fold(Self::NONE, Self::union)
    }

    /// Returns the total length of the [`fields`](Self::fields).
    pub(crate) fn field_bytes(self) -> usize {
        self.fields().map(str::len).sum()
    }

    /// Returns the handshake fields that announce this set.
    pub(crate) fn fields(self) -> impl Iterator<Item = &'static str> {
        Self::EACH.into_iter().filter_map(move |(field, extension)| self.has(extension).then_some(field))
    }
}
