//! The configured members (slots) of a cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::str::FromStr;

/// The maximum length of an address in bytes. It ensures that a leader notice fits in a frame.
pub const MAX_ADDRESS_BYTES: usize = 128;

/// A configured member. It remains the same when its node is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The member name.
    pub name: String,
    /// The peer address, `host:port`.
    pub peer: String,
    /// The client address, `host:port`.
    pub client: String,
}

/// The 3 or 5 members of a cluster. Internally, a standalone server is a cluster of one.
///
/// ```
/// use ticketing_cluster::Slots;
///
/// let text = "a=10.0.0.1:5235@10.0.0.1:5225,b=10.0.0.2:5235@10.0.0.2:5225,c=10.0.0.3:5235@10.0.0.3:5225";
/// let slots = text.parse::<Slots>()?;
/// assert_eq!(slots.index_of("b"), Some(1));
/// # Ok::<(), ticketing_cluster::BadSlots>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slots(Vec<Slot>);

/// The reason why a member list is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSlots {
    /// The cluster size is not 3 or 5. An even size tolerates no more failures than the odd size below it.
    #[error("{0} nodes are listed, but a cluster must have 3 or 5 (an even number adds no fault tolerance)")]
    Number(usize),
    /// An element does not have the form `name=peer@client`.
    #[error("{0:?}: expected NAME=PEER_HOST:PORT@CLIENT_HOST:PORT, with commas between members")]
    Form(String),
    /// A member name is invalid.
    #[error("{0:?} is not a valid member name: use 1 to 32 letters, digits, '-', '_' or '.'")]
    Name(String),
    /// An address is invalid.
    #[error(
        "node {name}: {address:?} is not a valid address: expected HOST:PORT with a port from 1 to 65535"
    )]
    Address {
        /// The member name.
        name: String,
        /// The invalid address.
        address: String,
    },
    /// A member name is duplicated.
    #[error("{0:?} is named twice: member names must be unique")]
    NameTwice(String),
    /// An address is duplicated.
    #[error("{0} is used twice: peer and client addresses must be unique")]
    AddressTwice(String),
}

impl Slots {
    /// Validates a member list.
    ///
    /// # Errors
    /// [`BadSlots`] if the list is invalid.
    pub fn new(slots: Vec<Slot>) -> Result<Self, BadSlots> {
        if !matches!(slots.len(), 3 | 5) {
            return Err(BadSlots::Number(slots.len()));
        }
        let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for Slot { name, peer, client } in &slots {
            if !is_name(name) {
                return Err(BadSlots::Name(name.clone()));
            }
            if !names.insert(name) {
                return Err(BadSlots::NameTwice(name.clone()));
            }
            for address in [peer, client] {
                if !is_address(address) {
                    return Err(BadSlots::Address { name: name.clone(), address: address.clone() });
                }
                if !addresses.insert(normalize(address)) {
                    return Err(BadSlots::AddressTwice(address.clone()));
                }
            }
        }
        Ok(Self(slots))
    }

    /// The member list of a standalone server.
    pub(crate) fn standalone(client: String) -> Self {
        Self(vec![Slot { name: "single".to_owned(), peer: "nowhere".to_owned(), client }])
    }

    /// The number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Always false.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The member names, in order.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(|slot| slot.name.clone()).collect()
    }

    /// The index of the member with this name.
    #[must_use]
    pub fn index_of(&self, name: &str) -> Option<u8> {
        self.iter().find(|(_, slot)| slot.name == name).map(|(index, _)| index)
    }

    /// The member at this index.
    #[must_use]
    pub fn get(&self, index: u8) -> Option<&Slot> {
        self.0.get(usize::from(index))
    }

    /// All members with their indices.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &Slot)> {
        (0..).zip(&self.0)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Slot> {
        self.0.iter().find(|slot| slot.name == name)
    }

    /// All members, sorted by name.
    pub(crate) fn by_name(&self) -> Vec<&Slot> {
        let mut slots = self.0.iter().collect::<Vec<_>>();
        slots.sort_by_key(|slot| &slot.name);
        slots
    }

    /// Whether the lists differ at most in their order.
    pub(crate) fn has_same_members(&self, other: &Self) -> bool {
        self.by_name() == other.by_name()
    }

    /// The quorum size.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.0.len() / 2 + 1
    }
}

/// Whether `text` is a valid member name.
#[must_use]
pub fn is_name(text: &str) -> bool {
    (1..=32).contains(&text.len()) && text.chars().all(is_name_char)
}

/// Whether `text` is a valid address to advertise: `host:port`, with an IPv6 address in brackets.
///
/// ```
/// use ticketing_cluster::is_address;
///
/// assert!(is_address("locks.example:5225") && is_address("[::1]:5225"));
/// assert!(!is_address("http://locks.example:5225") && !is_address("::1:5225"));
/// ```
#[must_use]
pub fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match bracketed {
        Some(host) => host.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(is_name_char),
    };
    let digits = port.bytes().all(|byte| byte.is_ascii_digit());
    is_host && digits && text.len() <= MAX_ADDRESS_BYTES && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Normalizes an address for comparison. An IP address has many spellings, and host names are
/// case-insensitive.
fn normalize(address: &str) -> String {
    match address.parse::<SocketAddr>() {
        Ok(address) => SocketAddr::new(address.ip().to_canonical(), address.port()).to_string(),
        Err(_) => address.to_ascii_lowercase(),
    }
}

fn is_name_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || matches!(char, '-' | '_' | '.')
}

impl FromStr for Slots {
    type Err = BadSlots;

    fn from_str(text: &str) -> Result<Self, BadSlots> {
        let slots = text.split([',', ';', '\n']).map(str::trim).filter(|part| !part.is_empty()).map(|part| {
            let form = || BadSlots::Form(part.to_owned());
            let (name, addresses) =
                part.split_once('=').filter(|(_, rest)| !rest.contains('=')).ok_or_else(form)?;
            let (peer, client) = addresses.split_once('@').ok_or_else(form)?;
            Ok(Slot { name: name.to_owned(), peer: peer.to_owned(), client: client.to_owned() })
        });
        Self::new(slots.collect::<Result<_, _>>()?)
    }
}

impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Slot { name, peer, client }) in self.iter() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{name}={peer}@{client}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "a=h1:1@h1:2,b=h2:1@h2:2,c=[::1]:1@[::1]:2";

    #[test]
    fn a_member_list_round_trips() {
        let slots = THREE.parse::<Slots>().unwrap();
        assert_eq!((slots.len(), slots.majority(), slots.index_of("c")), (3, 2, Some(2)));
        assert_eq!(slots.to_string(), THREE);
        for separator in ["\n", "\r\n", ",\n  ", "; "] {
            assert_eq!(THREE.replace(',', separator).parse().as_ref(), Ok(&slots), "{separator:?}");
        }
    }

    #[test]
    fn errors_name_their_cause() {
        let wrong = |text: &str| text.parse::<Slots>().unwrap_err().to_string();
        for number in ["", "a=h:1@h:2", "a=h:1@h:2,b=h:3@h:4", "a=h:1@h:2,b=h:3@h:4,c=h:5@h:6,d=h:7@h:8"] {
            assert!(wrong(number).contains("3 or 5"), "{number}");
        }
        assert!(wrong("a=h:1,b=h:3@h:4,c=h:5@h:6").contains("expected NAME=PEER"));
        assert!(wrong(&THREE.replace(',', " ")).contains("commas"));
        assert!(wrong("a b=h:1@h:2,b=h:3@h:4,c=h:5@h:6").contains("not a valid member name"));
        assert!(wrong("a=h:1@h:2,a=h:3@h:4,c=h:5@h:6").contains("named twice"));
        assert!(wrong("a=h:1@h:2,b=h:3@h:1,c=h:5@h:6").contains("h:1 is used twice"));
        assert!(wrong("a=h:1@h:1,b=h:3@h:4,c=h:5@h:6").contains("h:1 is used twice"));
        for (one, same) in [
            ("[::1]:5", "[0:0::1]:5"),
            ("[::ffff:10.0.0.1]:5", "10.0.0.1:5"),
            ("10.0.0.1:5", "10.0.0.1:05"),
            ("Locks.Example:5", "locks.example:5"),
        ] {
            let text = format!("a={one}@h:2,b=h:3@{same},c=h:5@h:6");
            assert!(wrong(&text).contains("is used twice"), "{text}");
        }
        for address in ["h", "h:0", "h:65536", ":1", "::1:5", "[]:1", "h:x", "h h:1"] {
            let text = format!("a={address}@h:2,b=h:3@h:4,c=h:5@h:6");
            assert!(wrong(&text).contains("not a valid address"), "{address}");
        }
    }
}
