//! Reads certificates and private keys from PEM files.

use std::fmt;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::trusted;

/// Why a file yields no certificate or private key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPem {
    /// The file has no PEM sections.
    #[error("no {0} found")]
    Missing(Item),
    /// The file has only PEM sections of unrelated types.
    #[error("no {missing} found, only: {found}")]
    Others {
        /// The expected item.
        missing: Item,
        /// The labels of the sections found.
        found: String,
    },
    /// The file has a key where a certificate was expected, or the reverse.
    #[error("no {missing} found, only a {found}: are two files swapped?")]
    Swapped {
        /// The expected item.
        missing: Item,
        /// The item found.
        found: Item,
    },
    /// The file has the expected item, but DER-encoded.
    #[error("the {0} is DER-encoded; convert it to PEM: openssl {tool} -inform DER -in FILE -out FILE.pem",
        tool = .0.tool())]
    Binary(Item),
    /// The file is a PKCS #12 archive, as used on Windows and by Java.
    #[error("PKCS #12 archives (.pfx, .p12) are not supported; convert to PEM: openssl pkcs12 -in FILE {part} -out FILE.pem",
        part = .0.pkcs12_flags())]
    Archive(Item),
    /// The private key is encrypted with a passphrase.
    #[error(
        "passphrase-protected private keys are not supported; decrypt the key and make the file readable only by \
         its owner: openssl pkey -in FILE -out FILE.pem"
    )]
    Encrypted,
    /// The file ends inside a section.
    #[error("truncated PEM data: missing -----END {0}-----")]
    CutOff(String),
    /// A section has no END line, and another section follows.
    #[error("the PEM section at line {line} has no -----END {label}----- line")]
    Unended {
        /// The 1-based line at which the section starts.
        line: usize,
        /// The label of the section.
        label: String,
    },
    /// The certificates are in a PKCS #7 or CMS bundle.
    #[error(
        "the PEM section at line {line} is a certificate bundle, which is not supported; extract the \
         certificates: openssl {tool}"
    )]
    Bundle {
        /// The 1-based line at which the section starts.
        line: usize,
        /// The `openssl` arguments that extract the certificates.
        tool: &'static str,
    },
    /// The trust settings of every certificate exclude TLS servers. OpenSSL would also reject them.
    #[error(
        "no certificate is trusted for TLS server authentication by its OpenSSL trust settings; remove the \
         settings: openssl x509 -in FILE -out FILE.pem"
    )]
    Distrusted,
    /// A BEGIN or END line is malformed.
    #[error("malformed BEGIN or END marker at line {0}")]
    BrokenMark(usize),
    /// The body of a section cannot be decoded.
    #[error("invalid {item} at line {line}: {problem}")]
    Damaged {
        /// The expected item.
        item: Item,
        /// The 1-based line at which the section starts.
        line: usize,
        /// The decoder's error message.
        problem: String,
    },
}

/// The legacy PEM label of a certificate.
const LEGACY: &str = "X509 CERTIFICATE";

/// The PEM label of a certificate followed by OpenSSL trust settings.
const TRUSTED: &str = "TRUSTED CERTIFICATE";

/// Returns the `openssl` arguments that extract the certificates from a bundle with this label.
fn bundle_tool(label: &str) -> Option<&'static str> {
    match label {
        "PKCS7" | "PKCS #7 SIGNED DATA" => Some("pkcs7 -in FILE -print_certs -out FILE.pem"),
        "CMS" => Some("cms -cmsout -inform PEM -in FILE -certsout FILE.pem -out /dev/null"),
        _ => None,
    }
}

/// The kind of item to read from a PEM file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// `BEGIN CERTIFICATE`.
    Certificate,
    /// `BEGIN PRIVATE KEY` and its legacy forms.
    PrivateKey,
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "certificate",
            Self::PrivateKey => "private key",
        })
    }
}

impl Item {
    const fn tool(self) -> &'static str {
        match self {
            Self::Certificate => "x509",
            Self::PrivateKey => "pkey",
        }
    }

    const fn pkcs12_flags(self) -> &'static str {
        match self {
            Self::Certificate => "-nokeys",
            Self::PrivateKey => "-nocerts -nodes",
        }
    }

    /// Returns the kind of item that a PEM label denotes, if any.
    fn labelled(label: &str) -> Option<Self> {
        match label {
            "CERTIFICATE" | LEGACY | TRUSTED => Some(Self::Certificate),
            _ if label.ends_with("PRIVATE KEY") => Some(Self::PrivateKey),
            _ => None,
        }
    }
}

/// Returns the certificates in a PEM file, in order; there is at least one. Skips bundles, and
/// certificates whose OpenSSL trust settings exclude TLS server authentication.
///
/// # Errors
/// [`BadPem`] describes what the file contains instead and how to fix it.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, BadPem> {
    let item = Item::Certificate;
    items(bytes, item, |section| match section.label {
        LEGACY => section.read_as(item, "CERTIFICATE"),
        TRUSTED => section.read_as(item, "CERTIFICATE")?.map_or(Ok(None), |whole: CertificateDer<'_>| {
            let (certificate, is_trusted) =
                trusted::certificate(&whole).ok_or_else(|| section.damaged(item, "truncated data"))?;
            Ok(is_trusted.then(|| certificate.to_vec().into()))
        }),
        label => section.read_as(item, label),
    })
}

/// Returns the first private key in a PEM file.
///
/// # Errors
/// [`BadPem`] describes what the file contains instead and how to fix it.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, BadPem> {
    let keys = items(bytes, Item::PrivateKey, |section| section.read_as(Item::PrivateKey, section.label))?;
    keys.into_iter().next().ok_or(BadPem::Missing(Item::PrivateKey))
}

/// Returns all items of the `wanted` kind, at least one. `read` returns `None` for a section of another kind.
fn items<T>(
    bytes: &[u8],
    wanted: Item,
    read: impl Fn(&Section<'_>) -> Result<Option<T>, BadPem>,
) -> Result<Vec<T>, BadPem> {
    if let Some(problem) = binary(bytes, wanted) {
        return Err(problem);
    }
    // PEM is ASCII, so removing NULs decodes UTF-16, even if it was appended to a UTF-8 file.
    let text = String::from_utf8_lossy(bytes).replace('\0', "");
    let sections = sections(&text)?;
    if wanted == Item::PrivateKey && is_encrypted(&sections) {
        return Err(BadPem::Encrypted);
    }
    let found = sections.iter().filter_map(|section| read(section).transpose());
    let found = found.collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() { Err(not_found(&sections, wanted)) } else { Ok(found) }
}

/// The content between a BEGIN line and its END line.
struct Section<'a> {
    /// The 1-based number of the BEGIN line.
    line: usize,
    label: &'a str,
    body: Vec<&'a str>,
}

impl Section<'_> {
    /// Decodes the section as if it had this label. Returns `None` if the label denotes another kind.
    fn read_as<T: PemObject>(&self, item: Item, label: &str) -> Result<Option<T>, BadPem> {
        let body = self.body.join("\n");
        match T::from_pem_slice(
            format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").as_bytes(),
        ) {
            Ok(item) => Ok(Some(item)),
            Err(pem::Error::NoItemsFound) => Ok(None),
            Err(error) => Err(self.damaged(item, &error.to_string())),
        }
    }

    fn damaged(&self, item: Item, problem: &str) -> BadPem {
        BadPem::Damaged { item, line: self.line, problem: problem.to_owned() }
    }
}

/// Splits a file into sections. In concatenated files, END and BEGIN may share a line, with or
/// without a byte order mark between them.
fn sections(text: &str) -> Result<Vec<Section<'_>>, BadPem> {
    let mut sections = Vec::new();
    let mut open = None::<Section<'_>>;
    for (text, line) in text.lines().zip(1..) {
        let mut rest = trim_invisible(text);
        while !rest.is_empty() {
            rest = if let Some(mut section) = open.take() {
                if let Some((last, after)) = rest.split_once(&format!("-----END {}-----", section.label)) {
                    section.body.push(last);
                    sections.push(section);
                    trim_invisible(after)
                } else if rest.contains("-----BEGIN ") {
                    return Err(BadPem::Unended { line: section.line, label: section.label.to_owned() });
                } else {
                    section.body.push(rest);
                    open = Some(section);
                    ""
                }
            } else if let Some(after_begin) = rest.strip_prefix("-----BEGIN ") {
                let (label, after) = after_begin.split_once("-----").ok_or(BadPem::BrokenMark(line))?;
                open = Some(Section { line, label, body: Vec::new() });
                trim_invisible(after)
            } else if looks_like_marker(rest) {
                return Err(BadPem::BrokenMark(line));
            } else {
                ""
            };
        }
    }
    match open {
        Some(section) => Err(BadPem::CutOff(section.label.to_owned())),
        None => Ok(sections),
    }
}

/// Trims whitespace and byte order marks. A UTF-16 mark is invalid UTF-8 and appears as U+FFFD.
fn trim_invisible(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | char::REPLACEMENT_CHARACTER))
}

/// Text outside a section is a comment, unless it looks like a marker that has mangled dashes, has
/// a prefix, or lacks its counterpart.
fn looks_like_marker(line: &str) -> bool {
    let has = |word| line.contains(word);
    !line.starts_with('#') && line.ends_with(['-', '–', '—']) && (has("BEGIN ") || has("END "))
}

/// PKCS #8 indicates encryption in the label, the legacy format in a header line.
fn is_encrypted(sections: &[Section<'_>]) -> bool {
    let key = sections.iter().find(|section| Item::labelled(section.label) == Some(Item::PrivateKey));
    key.is_some_and(|key| {
        key.label == "ENCRYPTED PRIVATE KEY"
            || key.body.first().is_some_and(|line| line.ends_with(",ENCRYPTED"))
    })
}

/// Builds the error for a file that lacks the expected item.
fn not_found(sections: &[Section<'_>], missing: Item) -> BadPem {
    let bundle = |section: &Section<'_>| {
        Some(BadPem::Bundle { line: section.line, tool: bundle_tool(section.label)? })
    };
    if missing == Item::Certificate
        && let Some(problem) = sections.iter().find_map(bundle)
    {
        return problem;
    }
    let labels = sections.iter().map(|section| section.label).collect::<Vec<_>>();
    if let Some(found) = labels.iter().find_map(|label| Item::labelled(label)) {
        // Certificates that are present can only have been skipped because of their trust settings.
        return if found == missing { BadPem::Distrusted } else { BadPem::Swapped { missing, found } };
    }
    if labels.is_empty() {
        BadPem::Missing(missing)
    } else {
        BadPem::Others { missing, found: labels.join(", ") }
    }
}

/// Detects a raw ASN.1 file and identifies its type by the first bytes of the outermost sequence.
fn binary(bytes: &[u8], wanted: Item) -> Option<BadPem> {
    let [0x30, length @ 0x81..=0x84, rest @ ..] = bytes else { return None };
    let found = match rest.get(usize::from(length & 0x0f)..)? {
        [0x02, 0x01, 0x03, ..] => return Some(BadPem::Archive(wanted)),
        [0x02, ..] => Item::PrivateKey,
        _ => Item::Certificate,
    };
    Some(if found == wanted { BadPem::Binary(wanted) } else { BadPem::Swapped { missing: wanted, found } })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a certificate and its key as PEM.
    fn pair() -> (String, String) {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (pair.cert.pem(), pair.signing_key.serialize_pem())
    }

    #[test]
    fn accepts_any_encoding_and_whitespace() {
        let (certificate, key) = pair();
        let two = format!("{certificate}{}", pair().0);
        let expected = certificates(two.as_bytes()).unwrap();
        assert_eq!(expected.len(), 2);
        let utf16 = |text: &str| {
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect::<Vec<_>>()
        };
        let variants: [fn(&str) -> String; 5] = [
            |text| format!("\u{feff}{text}"),
            |text| format!("\u{feff}{}", text.replace('\n', "\r\n")),
            |text| text.trim_end().to_owned(),
            |text| text.replace('\n', " \t\n"),
            |text| text.lines().map(|line| format!("    {line}\n")).collect(),
        ];
        for variant in variants {
            assert_eq!(certificates(variant(&two).as_bytes()).unwrap(), expected, "{}", variant(&two));
            assert!(private_key(variant(&key).as_bytes()).is_ok(), "{}", variant(&key));
        }
        assert_eq!(certificates(&utf16(&two)).unwrap(), expected);
        assert_eq!(certificates(&utf16(&two)[2..]).unwrap(), expected, "without a byte order mark");
        let little = key.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        assert!(private_key(&little).is_ok());
        // A comment in Latin-1.
        let commented = [b"subject=M\xfcller\n", two.as_bytes()].concat();
        assert_eq!(certificates(&commented).unwrap(), expected);
    }

    /// Covers `cat new.pem >> ca.pem` when the file has no trailing newline.
    #[test]
    fn reads_concatenated_files() {
        let [first, second] = [pair().0, pair().0];
        let expected = certificates(format!("{first}{second}").as_bytes()).unwrap();
        let utf16 = |mark: &str| {
            format!("{mark}{second}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()
        };
        let whole = first.trim_end();
        for (between, second) in [
            ("", second.clone().into_bytes()),
            ("\u{feff}", second.clone().into_bytes()),
            ("\n\u{feff}", second.clone().into_bytes()),
            ("\n", utf16("")),
            ("\r\n", utf16("\u{feff}")),
        ] {
            let file = [whole.as_bytes(), between.as_bytes(), &second].concat();
            assert_eq!(certificates(&file).as_ref(), Ok(&expected), "{}", String::from_utf8_lossy(&file));
        }
    }

    #[test]
    fn malformed_sections_are_not_skipped_silently() {
        let [first, second] = [pair().0, pair().0];
        let lines = first.lines().count();
        let unended = first.replace("-----END CERTIFICATE-----\n", "");
        let (dashes, quoted) = (second.replace("-----", "—"), format!("> {second}"));
        let headless = second.split_once('\n').unwrap().1;
        for (file, expected) in [
            (format!("{unended}{second}"), BadPem::Unended { line: 1, label: "CERTIFICATE".to_owned() }),
            (format!("{first}{dashes}"), BadPem::BrokenMark(lines + 1)),
            (format!("{first}{quoted}"), BadPem::BrokenMark(lines + 1)),
            (format!("{first}{headless}"), BadPem::BrokenMark(2 * lines - 1)),
        ] {
            assert_eq!(certificates(file.as_bytes()), Err(expected), "{file}");
        }
        let commented = second.lines().map(|line| format!("#{line}\n")).collect::<String>();
        assert_eq!(certificates(format!("{first}{commented}").as_bytes()).unwrap().len(), 1);
    }

    /// Output of `openssl x509 -trustout -addtrust serverAuth -setalias nodes`.
    const FOR_SERVERS: &str = include_str!("../tests/trusted.pem");

    #[test]
    fn reads_all_certificate_labels() {
        let [first, second] = [pair().0, pair().0];
        let expected = certificates(format!("{first}{second}").as_bytes()).unwrap();
        for label in [LEGACY, TRUSTED] {
            let second = second.replace("CERTIFICATE", label);
            assert_eq!(
                certificates(format!("{first}{second}").as_bytes()).as_ref(),
                Ok(&expected),
                "{label}"
            );
        }
        let both = certificates(format!("{first}{FOR_SERVERS}").as_bytes()).unwrap();
        assert_eq!(both.len(), 2);
        // The trust settings have been stripped.
        assert!(rustls::RootCertStore::empty().add(both[1].clone()).is_ok());

        // Change the last byte of the OID from serverAuth to emailProtection.
        let for_mail = FOR_SERVERS.replace("BQUHAwEM", "BQUHAwQM");
        assert_eq!(certificates(format!("{first}{for_mail}").as_bytes()).unwrap(), expected[..1]);
        assert_eq!(certificates(for_mail.as_bytes()), Err(BadPem::Distrusted));
        for (label, tool) in [("PKCS7", "openssl pkcs7"), ("CMS", "openssl cms")] {
            let bundle = second.replace("CERTIFICATE", label);
            assert_eq!(certificates(format!("{first}{bundle}").as_bytes()).unwrap(), expected[..1]);
            let error = certificates(format!("\n{bundle}").as_bytes()).unwrap_err().to_string();
            assert!(error.contains("line 2 is a certificate bundle") && error.contains(tool), "{error}");
        }
    }

    #[test]
    fn error_names_what_was_found() {
        let (certificate, key) = pair();
        let half = |text: &str| text[..text.len() / 2].to_owned();
        let relabelled = |text: &str, from: &str, to: &str| text.replace(from, to);
        for (file, message) in [
            (String::new(), "no certificate found"),
            (key.clone(), "no certificate found, only a private key: are two files swapped?"),
            (relabelled(&certificate, "CERTIFICATE", "X509 CRL"), "no certificate found, only: X509 CRL"),
            (
                relabelled(&certificate, "CERTIFICATE", "PKCS7"),
                "the PEM section at line 1 is a certificate bundle",
            ),
            (half(&certificate), "truncated PEM data: missing -----END CERTIFICATE-----"),
            (
                certificate.replacen("CERTIFICATE-----\n", "CERTIFICATE-\n", 1),
                "malformed BEGIN or END marker at line 1",
            ),
            (certificate.replacen("MII", "M*I", 1), "invalid certificate at line 1"),
        ] {
            let error = certificates(file.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(message), "{error}");
        }
        for (file, message) in [
            (String::new(), "no private key found"),
            (certificate, "no private key found, only a certificate: are two files swapped?"),
            (relabelled(&key, "PRIVATE", "PUBLIC"), "no private key found, only: PUBLIC KEY"),
            (
                relabelled(&key, "PRIVATE", "ENCRYPTED PRIVATE"),
                "passphrase-protected private keys are not supported",
            ),
            (
                key.replacen(
                    "KEY-----\n",
                    "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n",
                    1,
                ),
                "passphrase-protected private keys are not supported",
            ),
            (half(&key), "truncated PEM data: missing -----END PRIVATE KEY-----"),
        ] {
            let error = private_key(file.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(message), "{error}");
        }
    }

    #[test]
    fn detects_der_and_pkcs12_files() {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (pair.cert.der().to_vec(), pair.signing_key.serialize_der());
        assert_eq!(certificates(&certificate), Err(BadPem::Binary(Item::Certificate)));
        assert_eq!(private_key(&key).unwrap_err(), BadPem::Binary(Item::PrivateKey));
        let swapped = BadPem::Swapped { missing: Item::Certificate, found: Item::PrivateKey };
        assert_eq!(certificates(&key), Err(swapped));
        let archive = b"\x30\x82\x09\x00\x02\x01\x03\x30";
        assert_eq!(private_key(archive).unwrap_err(), BadPem::Archive(Item::PrivateKey));
        let message = BadPem::Binary(Item::Certificate).to_string();
        assert!(message.contains("openssl x509 -inform DER"), "{message}");
    }
}
