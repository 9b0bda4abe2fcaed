//! Parses `BEGIN TRUSTED CERTIFICATE`, OpenSSL's format for a certificate followed by trust
//! settings that restrict its purposes.

const SEQUENCE: u8 = 0x30;
const REJECTED_USES: u8 = 0xa0;

/// The DER-encoded OIDs `serverAuth` and `anyExtendedKeyUsage`.
const USES: [&[u8]; 2] =
    [&[0x06, 0x08, 0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01], &[0x06, 0x04, 0x55, 0x1d, 0x25, 0x00]];

/// Returns the certificate without its trust settings, and whether they permit TLS server
/// authentication. Returns `None` if the data is malformed.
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
            REJECTED_USES => !has_ours,
            _ => true,
        };
        settings = rest;
    }
    Some((certificate, is_trusted))
}

/// Returns the tag and content of the first DER element, and the remaining bytes.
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

    /// The settings are encoded as `openssl x509 -trustout` writes them.
    #[test]
    fn trust_settings_are_honored() {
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
            (list(REJECTED_USES, &servers), false),
            (list(REJECTED_USES, &any), false),
            (list(REJECTED_USES, &mail), true),
            ([list(SEQUENCE, &any), list(REJECTED_USES, &servers), alias].concat(), false),
        ] {
            let file = [&*certificate, &list(SEQUENCE, &settings)].concat();
            assert_eq!(super::certificate(&file), Some((&*certificate, is_trusted)), "{settings:x?}");
        }
        assert_eq!(super::certificate(&certificate), Some((&*certificate, true)));
        assert_eq!(super::certificate(&certificate[..50]), None);
        assert_eq!(super::certificate(&[]), None);
    }
}
