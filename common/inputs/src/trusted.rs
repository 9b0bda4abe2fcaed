//! `BEGIN TRUSTED CERTIFICATE`: a certificate as OpenSSL keeps it, with settings behind it that say
//! what it may vouch for.

const SEQUENCE: u8 = 0x30;
const REFUSED: u8 = 0xa0;

/// As object identifiers: TLS servers, and everything.
const USES: [&[u8]; 2] =
    [&[0x06, 0x08, 0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01], &[0x06, 0x04, 0x55, 0x1d, 0x25, 0x00]];

/// The certificate alone, and whether its settings let it vouch for TLS servers. `None`: it is damaged.
pub(crate) fn certificate(bytes: &[u8]) -> Option<(&[u8], bool)> {
    let (_, _, settings) = element(bytes)?;
    let (certificate, _) = bytes.split_at(bytes.len() - settings.len());
    if settings.is_empty() {
        return Some((certificate, true));
    }
    let (_, mut settings, _) = element(settings)?;
    let mut is_trusted = true;
    while let Some((kind, uses, rest)) = element(settings) {
        let has_ours = USES.iter().any(|ours| uses.windows(ours.len()).any(|used| used == *ours));
        is_trusted &= match kind {
            SEQUENCE => has_ours,
            REFUSED => !has_ours,
            _ => true,
        };
        settings = rest;
    }
    Some((certificate, is_trusted))
}

/// The kind and the content of the first element, and what follows it.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[kind, length], rest) = bytes.split_first_chunk::<2>()?;
    let (length, rest) = match length {
        0..=0x7f => (usize::from(length), rest),
        0x81..=0x84 => {
            let (length, rest) = rest.split_at_checked(usize::from(length & 0x0f))?;
            (length.iter().fold(0, |sum, &byte| sum << 8 | usize::from(byte)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((kind, content, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settings are those that `openssl x509 -trustout` writes.
    #[test]
    fn the_settings_decide() {
        let certificate = [&[SEQUENCE, 0x81, 0x80][..], &[7; 0x80]].concat();
        let use_of = |last: u8| [0x06, 0x08, 0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, last];
        let (servers, mail) = (use_of(1), use_of(4));
        let any = [0x06, 0x04, 0x55, 0x1d, 0x25, 0x00];
        let list = |kind, uses: &[u8]| [&[kind, uses.len().try_into().unwrap()], uses].concat();
        let alias = vec![0x0c, 0x01, b'x'];
        for (settings, is_trusted) in [
            (vec![], true),
            (alias.clone(), true),
            (list(SEQUENCE, &servers), true),
            (list(SEQUENCE, &any), true),
            (list(SEQUENCE, &mail), false),
            (list(SEQUENCE, &[mail, servers].concat()), true),
            (list(REFUSED, &servers), false),
            (list(REFUSED, &any), false),
            (list(REFUSED, &mail), true),
            ([list(SEQUENCE, &any), list(REFUSED, &servers), alias].concat(), false),
        ] {
            let file = [&*certificate, &list(SEQUENCE, &settings)].concat();
            assert_eq!(super::certificate(&file), Some((&*certificate, is_trusted)), "{settings:x?}");
        }
        assert_eq!(super::certificate(&certificate), Some((&*certificate, true)));
        assert_eq!(super::certificate(&certificate[..50]), None);
        assert_eq!(super::certificate(&[]), None);
    }
}
