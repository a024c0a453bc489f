//! Reads certificates and keys from files: PEM in UTF-8 or UTF-16, or DER.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hub_types::parse;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Why a file holds nothing of use.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("it holds no certificate (a block that begins with -----BEGIN CERTIFICATE-----)")]
    NoCertificate,
    #[error("it holds no private key (a block whose first line is exactly -----BEGIN PRIVATE KEY-----)")]
    NoKey,
    /// A server cannot ask for the password.
    #[error("the private key is encrypted; store it without a password: openssl pkey -in KEY -out NEW_KEY")]
    EncryptedKey,
    /// Certificate and key in one file, mostly with a password.
    #[error("it is a PKCS#12 archive; take out what is in it: openssl pkcs12 -in FILE -nodes -out NEW.pem")]
    Archive,
    /// The parser skips such a block like a comment, so a chain would silently lose a certificate.
    #[error("a block is damaged: its BEGIN and END lines must each stand alone, without indentation")]
    SkippedBlock,
    #[error("a block is damaged: {0}")]
    Damaged(#[source] pem::Error),
}

/// A binary file, by its content.
enum DerKind {
    Certificate,
    Key,
    Archive,
}

/// All certificates of a file, in their order.
///
/// # Errors
/// There is none, or one is damaged.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    match detect_der(bytes) {
        Some(DerKind::Certificate) => return Ok(vec![CertificateDer::from(bytes.to_vec())]),
        Some(DerKind::Archive) => return Err(PemError::Archive),
        Some(DerKind::Key) => return Err(PemError::NoCertificate),
        None => {}
    }
    let text = decode_text(bytes);
    let found: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(PemError::Damaged)?;
    let begun = text.matches("BEGIN CERTIFICATE").count() - text.matches("BEGIN CERTIFICATE REQUEST").count();
    match found.len() {
        count if count < begun => Err(PemError::SkippedBlock),
        0 => Err(PemError::NoCertificate),
        _ => Ok(found),
    }
}

/// The certificates of a file as PEM that every library reads.
///
/// # Errors
/// There is none, or one is damaged.
pub fn authorities(bytes: &[u8]) -> Result<String, PemError> {
    Ok(to_pem(&certificates(bytes)?))
}

pub(super) fn to_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| pem_block("CERTIFICATE", certificate)).collect()
}

fn pem_block(label: &str, content: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(content))
}

/// The first private key of a file: PKCS#8, PKCS#1 or SEC1.
///
/// # Errors
/// There is none, it is damaged, or only a password opens it.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    match detect_der(bytes) {
        Some(DerKind::Key) => return PrivateKeyDer::try_from(bytes.to_vec()).map_err(|_| PemError::NoKey),
        Some(DerKind::Archive) => return Err(PemError::Archive),
        Some(DerKind::Certificate) => return Err(PemError::NoKey),
        None => {}
    }
    let text = decode_text(bytes);
    // An encrypted key is marked in the name of its block, or in older formats by a line in the block.
    if ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"].iter().any(|mark| text.contains(mark)) {
        return Err(PemError::EncryptedKey);
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound => PemError::NoKey,
        error => PemError::Damaged(error),
    })
}

/// The first private key of a file as PEM that every library reads.
///
/// # Errors
/// As [`private_key`].
pub fn private_key_pem(bytes: &[u8]) -> Result<String, PemError> {
    let key = private_key(bytes)?;
    let label = match &key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    Ok(pem_block(label, key.secret_der()))
}

/// Recognises DER by its beginning: a sequence that is as long as the file, and in it a sequence (a
/// certificate) or a version.
fn detect_der(bytes: &[u8]) -> Option<DerKind> {
    let (content, length) = match bytes {
        [0x30, 0x81, length, content @ ..] => (content, usize::from(*length)),
        [0x30, 0x82, high, low, content @ ..] => (content, usize::from(u16::from_be_bytes([*high, *low]))),
        // Short keys.
        [0x30, length, content @ ..] if *length < 0x80 => (content, usize::from(*length)),
        _ => return None,
    };
    match content {
        _ if content.len() != length => None,
        [0x30, ..] => Some(DerKind::Certificate),
        [0x02, 0x01, 0x03, ..] => Some(DerKind::Archive),
        [0x02, ..] => Some(DerKind::Key),
        _ => None,
    }
}

/// Comments between the blocks may be in any encoding.
fn decode_text(bytes: &[u8]) -> String {
    parse::text(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), Into::into)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn pair() -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let names = vec!["hub".to_owned()];
        let certificate = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let (certificate, key) = pair();
        let windows = |text: &str| text.replace("\r\n", "\n").replace('\n', "\r\n");
        let ways = [
            certificate.clone(),
            windows(&certificate),
            format!("\u{feff}{certificate}"),
            format!("\u{feff}{}", windows(&certificate)),
            format!("subject=/CN=hub\nissuer=/CN=hub\n{certificate}"),
            format!("{key}{certificate}"),
            certificate.trim_end().to_owned(),
            certificate.replace('\n', "\r"),
        ];
        for way in ways {
            assert_eq!(certificates(way.as_bytes()).unwrap().len(), 1, "{way}");
        }
        let joined = certificate.repeat(2);
        assert_eq!(certificates(joined.as_bytes()).unwrap().len(), 2);
        assert_eq!(authorities(joined.as_bytes()).unwrap().matches("BEGIN CERTIFICATE").count(), 2);
        let wide: Vec<u8> =
            format!("\u{feff}{certificate}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let der = certificates(certificate.as_bytes()).unwrap().remove(0);
        let old_comment = [b"Autorit\xe9\n", certificate.as_bytes()].concat();
        for way in [&wide[..], &der, &old_comment] {
            assert_eq!(certificates(way).unwrap(), std::slice::from_ref(&der));
        }
        let der = private_key(key.as_bytes()).unwrap();
        assert_eq!(private_key(der.secret_der()).unwrap(), der);
        for way in [windows(&key), format!("\u{feff}{key}"), format!("{certificate}{key}")] {
            private_key(way.as_bytes()).unwrap();
        }
    }

    #[test]
    fn no_certificate_of_a_chain_is_skipped_in_silence() {
        let (certificate, _) = pair();
        for first in [
            format!("{}\n", &certificate[..certificate.len() / 2]),
            certificate.trim_end().to_owned(),
            format!("\n\u{feff}{certificate}"),
            certificate.lines().map(|line| format!("    {line}\n")).collect(),
            certificate.replace('\n', " ") + "\n",
            certificate.replace('\n', "\\n") + "\n",
            certificate.replace("-----", "\u{2014}\u{2013}-"),
        ] {
            let error = certificates(format!("{first}{certificate}").as_bytes()).unwrap_err();
            assert!(error.to_string().starts_with("a block is damaged"), "{first}: {error}");
        }
    }

    #[test]
    fn keys_come_in_three_forms() {
        let body = "AAAA\n";
        for (name, form) in [("PRIVATE KEY", 8), ("RSA PRIVATE KEY", 1), ("EC PRIVATE KEY", 0)] {
            let text = format!("-----BEGIN {name}-----\n{body}-----END {name}-----\n");
            let found = match private_key(text.as_bytes()).unwrap() {
                PrivateKeyDer::Pkcs8(_) => 8,
                PrivateKeyDer::Pkcs1(_) => 1,
                _ => 0,
            };
            assert_eq!(found, form, "{name}");
            assert_eq!(private_key_pem(format!("\u{feff}{text}").as_bytes()).unwrap(), text);
        }
    }

    #[test]
    fn an_unusable_pem_file_is_refused_with_its_cause() {
        let (certificate, key) = pair();
        assert!(matches!(certificates(key.as_bytes()), Err(PemError::NoCertificate)));
        assert!(matches!(private_key(certificate.as_bytes()), Err(PemError::NoKey)));
        let cut = &certificate[..certificate.len() / 2];
        assert!(matches!(certificates(cut.as_bytes()), Err(PemError::Damaged(_))));
        let archive = [0x30, 0x04, 0x02, 0x01, 0x03, 0x30];
        assert!(matches!(certificates(&archive), Err(PemError::Archive)));
        assert!(matches!(private_key(&archive), Err(PemError::Archive)));
        let newer = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        let older = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
        for encrypted in [newer, older] {
            assert!(matches!(private_key(encrypted.as_bytes()), Err(PemError::EncryptedKey)));
        }
    }
}
