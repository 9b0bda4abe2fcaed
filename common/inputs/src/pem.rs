//! Certificates and private keys out of PEM.

use std::fmt;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::trusted;

/// Why there is no certificate, or no private key, to be had.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPem {
    /// Nothing of the kind, and nothing else that is known.
    #[error("there is no {0} in it")]
    Missing(Item),
    /// Something else.
    #[error("there is no {missing} in it, only: {found}")]
    Others {
        /// What was wanted.
        missing: Item,
        /// The labels of what is there.
        found: String,
    },
    /// The one where the other belongs.
    #[error("there is no {missing} in it, but a {found}: are two files swapped?")]
    Swapped {
        /// What was wanted.
        missing: Item,
        /// What is there.
        found: Item,
    },
    /// The binary form of the right thing.
    #[error("it is a {0} in binary form (DER), and PEM is needed: openssl {tool} -inform DER -in FILE -out FILE.pem",
        tool = .0.tool())]
    Binary(Item),
    /// A file of Windows or Java with everything in it.
    #[error("it is a PKCS #12 archive (.pfx, .p12), and PEM is needed: openssl pkcs12 -in FILE {part} -out FILE.pem",
        part = .0.in_an_archive())]
    Archive(Item),
    /// A key behind a passphrase.
    #[error(
        "the private key in it is protected by a passphrase, which nobody enters here: write it without one, \
         readable by its user alone: openssl pkey -in FILE -out FILE.pem"
    )]
    Encrypted,
    /// Its end is missing.
    #[error("it ends before its line -----END {0}-----")]
    CutOff(String),
    /// The end of one part is missing, and another follows.
    #[error("what begins in line {line} has no line -----END {label}-----")]
    Unended {
        /// Where it begins, from 1.
        line: usize,
        /// What it is.
        label: String,
    },
    /// Its certificates cannot be had one by one.
    #[error(
        "what begins in line {line} is a bundle of certificates that is not read: put them there one by one, as this \
         writes them to FILE.pem: openssl {tool}"
    )]
    Bundle {
        /// Where it begins, from 1.
        line: usize,
        /// What takes it apart.
        tool: &'static str,
    },
    /// OpenSSL would not go by them, either.
    #[error(
        "no certificate in it may vouch for TLS servers, as the trust settings say that OpenSSL added: write it \
         without them: openssl x509 -in FILE -out FILE.pem"
    )]
    Distrusted,
    /// A line BEGIN or END that is none.
    #[error("line {0} is a broken line BEGIN or END")]
    BrokenMark(usize),
    /// What stands between the two lines is something else.
    #[error("the {item} in line {line} is damaged: {problem}")]
    Damaged {
        /// What was wanted.
        item: Item,
        /// Where it begins, from 1.
        line: usize,
        /// What the decoder says.
        problem: String,
    },
}

/// What a certificate was called once.
const OLD: &str = "X509 CERTIFICATE";

/// A certificate with settings of OpenSSL behind it.
const TRUSTED: &str = "TRUSTED CERTIFICATE";

/// What takes a section apart that is many certificates in one piece.
fn bundle_tool(label: &str) -> Option<&'static str> {
    match label {
        "PKCS7" | "PKCS #7 SIGNED DATA" => Some("pkcs7 -in FILE -print_certs -out FILE.pem"),
        "CMS" => Some("cms -cmsout -inform PEM -in FILE -certsout FILE.pem -out /dev/null"),
        _ => None,
    }
}

/// What is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// `BEGIN CERTIFICATE`.
    Certificate,
    /// `BEGIN PRIVATE KEY`, and the older forms.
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

    const fn in_an_archive(self) -> &'static str {
        match self {
            Self::Certificate => "-nokeys",
            Self::PrivateKey => "-nocerts -nodes",
        }
    }

    /// Which of the two a PEM section with this label is.
    fn labelled(label: &str) -> Option<Self> {
        match label {
            "CERTIFICATE" | OLD | TRUSTED => Some(Self::Certificate),
            _ if label.ends_with("PRIVATE KEY") => Some(Self::PrivateKey),
            _ => None,
        }
    }
}

/// The certificates in a PEM file, at least one, in their order. One that may not vouch for TLS servers,
/// as the settings say that OpenSSL keeps beside it, does not count; nor does a bundle of them in one piece.
///
/// # Errors
/// [`BadPem`] says what is there instead, and what to do about it.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, BadPem> {
    let item = Item::Certificate;
    items(bytes, item, |section| match section.label {
        OLD => section.read_as(item, "CERTIFICATE"),
        TRUSTED => section.read_as(item, "CERTIFICATE")?.map_or(Ok(None), |whole: CertificateDer<'_>| {
            let (certificate, is_trusted) =
                trusted::certificate(&whole).ok_or_else(|| section.damaged(item, "its end is missing"))?;
            Ok(is_trusted.then(|| certificate.to_vec().into()))
        }),
        label => section.read_as(item, label),
    })
}

/// The first private key in a PEM file.
///
/// # Errors
/// [`BadPem`] says what is there instead, and what to do about it.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, BadPem> {
    let keys = items(bytes, Item::PrivateKey, |section| section.read_as(Item::PrivateKey, section.label))?;
    keys.into_iter().next().ok_or(BadPem::Missing(Item::PrivateKey))
}

/// All of a kind, at least one. The last argument reads a section, if it is of that kind.
fn items<T>(
    bytes: &[u8],
    wanted: Item,
    read: impl Fn(&Section<'_>) -> Result<Option<T>, BadPem>,
) -> Result<Vec<T>, BadPem> {
    if let Some(problem) = binary(bytes, wanted) {
        return Err(problem);
    }
    // PEM is ASCII. Without its NULs UTF-16 is that too, also where it was appended to something else.
    let text = String::from_utf8_lossy(bytes).replace('\0', "");
    let sections = sections(&text)?;
    if wanted == Item::PrivateKey && is_encrypted(&sections) {
        return Err(BadPem::Encrypted);
    }
    let found = sections.iter().filter_map(|section| read(section).transpose());
    let found = found.collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() { Err(instead(&sections, wanted)) } else { Ok(found) }
}

/// What stands between a line BEGIN and its line END.
struct Section<'a> {
    /// Where it begins, from 1.
    line: usize,
    label: &'a str,
    body: Vec<&'a str>,
}

impl Section<'_> {
    /// What the decoder makes of it under this label; `None` if that is of another kind.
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

/// All that is in a file. Where one was appended to another, END and BEGIN may share a line, and a byte
/// order mark may stand between them.
fn sections(text: &str) -> Result<Vec<Section<'_>>, BadPem> {
    let mut sections = Vec::new();
    let mut open = None::<Section<'_>>;
    for (text, line) in text.lines().zip(1..) {
        let mut rest = bare(text);
        while !rest.is_empty() {
            rest = if let Some(mut section) = open.take() {
                if let Some((last, after)) = rest.split_once(&format!("-----END {}-----", section.label)) {
                    section.body.push(last);
                    sections.push(section);
                    bare(after)
                } else if rest.contains("-----BEGIN ") {
                    return Err(BadPem::Unended { line: section.line, label: section.label.to_owned() });
                } else {
                    section.body.push(rest);
                    open = Some(section);
                    ""
                }
            } else if let Some(begun) = rest.strip_prefix("-----BEGIN ") {
                let (label, after) = begun.split_once("-----").ok_or(BadPem::BrokenMark(line))?;
                open = Some(Section { line, label, body: Vec::new() });
                bare(after)
            } else if is_like_a_mark(rest) {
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

/// Without what nobody sees around it. A byte order mark of UTF-16 is no UTF-8.
fn bare(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | char::REPLACEMENT_CHARACTER))
}

/// Outside of a section a line is a comment, but for one that lost its dashes, its place or its other half.
fn is_like_a_mark(line: &str) -> bool {
    let says = |word| line.contains(word);
    !line.starts_with('#') && line.ends_with(['-', '–', '—']) && (says("BEGIN ") || says("END "))
}

/// The new form says so in its label, the old one in a line below it.
fn is_encrypted(sections: &[Section<'_>]) -> bool {
    let key = sections.iter().find(|section| Item::labelled(section.label) == Some(Item::PrivateKey));
    key.is_some_and(|key| {
        key.label == "ENCRYPTED PRIVATE KEY"
            || key.body.first().is_some_and(|line| line.ends_with(",ENCRYPTED"))
    })
}

/// What is there in place of what is wanted.
fn instead(sections: &[Section<'_>], missing: Item) -> BadPem {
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
        // Only these are there and left out.
        return if found == missing { BadPem::Distrusted } else { BadPem::Swapped { missing, found } };
    }
    if labels.is_empty() {
        BadPem::Missing(missing)
    } else {
        BadPem::Others { missing, found: labels.join(", ") }
    }
}

/// What is wrong with a file that holds ASN.1 itself, as the first bytes inside its outermost sequence tell.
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

    /// A certificate and its key, as PEM.
    fn pair() -> (String, String) {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (pair.cert.pem(), pair.signing_key.serialize_pem())
    }

    #[test]
    fn how_it_was_saved_hides_nothing() {
        let (certificate, key) = pair();
        let two = format!("{certificate}{}", pair().0);
        let expected = certificates(two.as_bytes()).unwrap();
        assert_eq!(expected.len(), 2);
        let utf16 = |text: &str| {
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect::<Vec<_>>()
        };
        let ways: [fn(&str) -> String; 5] = [
            |text| format!("\u{feff}{text}"),
            |text| format!("\u{feff}{}", text.replace('\n', "\r\n")),
            |text| text.trim_end().to_owned(),
            |text| text.replace('\n', " \t\n"),
            |text| text.lines().map(|line| format!("    {line}\n")).collect(),
        ];
        for way in ways {
            assert_eq!(certificates(way(&two).as_bytes()).unwrap(), expected, "{}", way(&two));
            assert!(private_key(way(&key).as_bytes()).is_ok(), "{}", way(&key));
        }
        assert_eq!(certificates(&utf16(&two)).unwrap(), expected);
        assert_eq!(certificates(&utf16(&two)[2..]).unwrap(), expected, "without its mark");
        let little = key.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        assert!(private_key(&little).is_ok());
        // As a comment in Latin-1.
        let commented = [b"subject=M\xfcller\n", two.as_bytes()].concat();
        assert_eq!(certificates(&commented).unwrap(), expected);
    }

    /// As `cat new.pem >> ca.pem` does where the last line of the file has no end.
    #[test]
    fn what_was_appended_is_read_too() {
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
    fn none_is_dropped_in_silence() {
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

    /// As `openssl x509 -trustout` writes it, with `-addtrust serverAuth -setalias nodes`.
    const FOR_SERVERS: &str = include_str!("../tests/trusted.pem");

    #[test]
    fn every_form_of_a_certificate_is_read() {
        let [first, second] = [pair().0, pair().0];
        let expected = certificates(format!("{first}{second}").as_bytes()).unwrap();
        for label in [OLD, TRUSTED] {
            let second = second.replace("CERTIFICATE", label);
            assert_eq!(
                certificates(format!("{first}{second}").as_bytes()).as_ref(),
                Ok(&expected),
                "{label}"
            );
        }
        let both = certificates(format!("{first}{FOR_SERVERS}").as_bytes()).unwrap();
        assert_eq!(both.len(), 2);
        // Without the settings behind it.
        assert!(rustls::RootCertStore::empty().add(both[1].clone()).is_ok());

        // The last letters of the use: for mail only.
        let for_mail = FOR_SERVERS.replace("BQUHAwEM", "BQUHAwQM");
        assert_eq!(certificates(format!("{first}{for_mail}").as_bytes()).unwrap(), expected[..1]);
        assert_eq!(certificates(for_mail.as_bytes()), Err(BadPem::Distrusted));
        for (label, tool) in [("PKCS7", "openssl pkcs7"), ("CMS", "openssl cms")] {
            let bundle = second.replace("CERTIFICATE", label);
            assert_eq!(certificates(format!("{first}{bundle}").as_bytes()).unwrap(), expected[..1]);
            let error = certificates(format!("\n{bundle}").as_bytes()).unwrap_err().to_string();
            assert!(error.contains("line 2 is a bundle") && error.contains(tool), "{error}");
        }
    }

    #[test]
    fn what_is_there_instead_is_named() {
        let (certificate, key) = pair();
        let half = |text: &str| text[..text.len() / 2].to_owned();
        let relabelled = |text: &str, from: &str, to: &str| text.replace(from, to);
        for (file, told) in [
            (String::new(), "there is no certificate in it"),
            (key.clone(), "there is no certificate in it, but a private key: are two files swapped?"),
            (
                relabelled(&certificate, "CERTIFICATE", "X509 CRL"),
                "there is no certificate in it, only: X509 CRL",
            ),
            (
                relabelled(&certificate, "CERTIFICATE", "PKCS7"),
                "what begins in line 1 is a bundle of certificates",
            ),
            (half(&certificate), "it ends before its line -----END CERTIFICATE-----"),
            (
                certificate.replacen("CERTIFICATE-----\n", "CERTIFICATE-\n", 1),
                "line 1 is a broken line BEGIN or END",
            ),
            (certificate.replacen("MII", "M*I", 1), "the certificate in line 1 is damaged"),
        ] {
            let error = certificates(file.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(told), "{error}");
        }
        for (file, told) in [
            (String::new(), "there is no private key in it"),
            (certificate, "there is no private key in it, but a certificate: are two files swapped?"),
            (relabelled(&key, "PRIVATE", "PUBLIC"), "there is no private key in it, only: PUBLIC KEY"),
            (
                relabelled(&key, "PRIVATE", "ENCRYPTED PRIVATE"),
                "the private key in it is protected by a passphrase",
            ),
            (
                key.replacen(
                    "KEY-----\n",
                    "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n",
                    1,
                ),
                "the private key in it is protected by a passphrase",
            ),
            (half(&key), "it ends before its line -----END PRIVATE KEY-----"),
        ] {
            let error = private_key(file.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(told), "{error}");
        }
    }

    #[test]
    fn binary_files_are_known() {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (pair.cert.der().to_vec(), pair.signing_key.serialize_der());
        assert_eq!(certificates(&certificate), Err(BadPem::Binary(Item::Certificate)));
        assert_eq!(private_key(&key).unwrap_err(), BadPem::Binary(Item::PrivateKey));
        let swapped = BadPem::Swapped { missing: Item::Certificate, found: Item::PrivateKey };
        assert_eq!(certificates(&key), Err(swapped));
        let archive = b"\x30\x82\x09\x00\x02\x01\x03\x30";
        assert_eq!(private_key(archive).unwrap_err(), BadPem::Archive(Item::PrivateKey));
        let told = BadPem::Binary(Item::Certificate).to_string();
        assert!(told.contains("openssl x509 -inform DER"), "{told}");
    }
}
