//! A private certificate authority in a folder, and the certificates that it issues to the nodes of a
//! cluster.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use message_hub_client::source;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long an authority is valid.
pub const AUTHORITY_DAYS: u32 = 3_650;
/// How long the certificate of a node is valid.
pub const NODE_DAYS: u32 = 365;

/// Loopback names and addresses: probes on the same machine use them.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The mode of a key's file: only its owner can read it.
const KEY_MODE: u32 = 0o600;
/// The mode of a certificate's file. It holds no secret, and clients need that of the authority.
const CERTIFICATE_MODE: u32 = 0o644;

/// Why a certificate could not be issued.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// What it was.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// Only half of the authority exists.
    #[error("{} is missing: the authority consists of authority.pem and authority.key", .0.display())]
    IncompleteAuthority(PathBuf),
    /// The name is not valid for a node.
    #[error("{0:?} is neither a host name nor an address; leave out the port")]
    Name(String),
    /// A key or certificate cannot be created or read.
    #[error("{what}: {source}")]
    Rcgen {
        /// What it was.
        what: String,
        /// Why.
        source: rcgen::Error,
    },
}

fn rcgen_error(what: &str) -> impl FnOnce(rcgen::Error) -> CertificateError {
    move |source| CertificateError::Rcgen { what: what.to_owned(), source }
}

/// A certificate and its key, as files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

impl CertificateFiles {
    fn at(folder: &Path, name: &str) -> Self {
        let [certificate, key] = ["pem", "key"].map(|kind| folder.join(format!("{name}.{kind}")));
        Self { certificate, key }
    }
}

/// An authority that writes certificates into its folder.
pub struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    is_new: bool,
}

impl Authority {
    /// Opens the authority in the folder, or creates one if there is none.
    ///
    /// # Errors
    /// Only half of the authority exists, or its files cannot be read or written.
    pub fn open(folder: &Path) -> Result<Self, CertificateError> {
        let failed = |source| CertificateError::File { path: folder.to_owned(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        let files = CertificateFiles::at(folder, "authority");
        let (issuer, is_new) = match (files.certificate.exists(), files.key.exists()) {
            (false, false) => (create_authority(&files)?, true),
            (true, true) => (load_authority(&files)?, false),
            (true, false) => return Err(CertificateError::IncompleteAuthority(files.key)),
            (false, true) => return Err(CertificateError::IncompleteAuthority(files.certificate)),
        };
        Ok(Self { folder: folder.to_owned(), issuer, is_new })
    }

    /// Whether [`Self::open`] created it.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    /// The authority's certificate and key.
    #[must_use]
    pub fn files(&self) -> CertificateFiles {
        CertificateFiles::at(&self.folder, "authority")
    }

    /// Issues a certificate to the node with these names and addresses. The files are named after the first
    /// one, and replace earlier files of that name.
    ///
    /// # Errors
    /// A name is not valid, or the files cannot be written.
    pub fn issue(&self, names: &[String]) -> Result<CertificateFiles, CertificateError> {
        if let Some(wrong) = names.iter().find(|name| !is_name(name)) {
            return Err(CertificateError::Name(wrong.clone()));
        }
        let first = names.first().map_or("", String::as_str);
        let mut all = names.to_vec();
        all.extend(LOOPBACK.map(str::to_owned).into_iter().filter(|name| !names.contains(name)));
        let mut params = CertificateParams::new(all).map_err(rcgen_error(first))?;
        params.distinguished_name.push(DnType::CommonName, first);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, NODE_DAYS);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(rcgen_error(first))?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(rcgen_error(first))?;
        let files = CertificateFiles::at(&self.folder, &first.replace('*', "_wildcard"));
        replace(&files.key, &key.serialize_pem(), KEY_MODE)?;
        replace(&files.certificate, &certificate.pem(), CERTIFICATE_MODE)?;
        Ok(files)
    }
}

/// Whether `text` is a host name or an address, without a port. It must not lead to another folder.
fn is_name(text: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let bare = text.strip_prefix("*.").unwrap_or(text);
    let is_host = !bare.is_empty() && !bare.starts_with('.') && bare.chars().all(legal);
    (is_host && text != "authority") || text.parse::<std::net::IpAddr>().is_ok()
}

/// Sets the validity. It begins yesterday, since clocks differ.
fn set_validity(params: &mut CertificateParams, days: u32) {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(source::unix_seconds());
    (params.not_before, params.not_after) = (now - DAY, now + DAY * days);
}

fn create_authority(files: &CertificateFiles) -> Result<Issuer<'static, KeyPair>, CertificateError> {
    const WHAT: &str = "the new authority";
    let mut params = CertificateParams::new(Vec::new()).map_err(rcgen_error(WHAT))?;
    params.distinguished_name.push(DnType::CommonName, "Message Hub authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, AUTHORITY_DAYS);
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(rcgen_error(WHAT))?;
    let certificate = params.self_signed(&key).map_err(rcgen_error(WHAT))?;
    create(&files.key, &key.serialize_pem(), KEY_MODE)?;
    create(&files.certificate, &certificate.pem(), CERTIFICATE_MODE)?;
    Ok(Issuer::new(params, key))
}

fn load_authority(files: &CertificateFiles) -> Result<Issuer<'static, KeyPair>, CertificateError> {
    let read = |path: &PathBuf| {
        fs::read_to_string(path).map_err(|source| CertificateError::File { path: path.clone(), source })
    };
    let key = KeyPair::from_pem(&read(&files.key)?).map_err(rcgen_error("authority.key"))?;
    Issuer::from_ca_cert_pem(&read(&files.certificate)?, key).map_err(rcgen_error("authority.pem"))
}

/// Creates a new file.
fn create(path: &Path, text: &str, mode: u32) -> Result<(), CertificateError> {
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|source| CertificateError::File { path: path.to_owned(), source })
}

/// Replaces a file atomically: a reader finds either the old or the new one.
fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CertificateError> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fresh = PathBuf::from(fresh);
    let _from_an_earlier_try = fs::remove_file(&fresh);
    create(&fresh, text, mode)?;
    fs::rename(&fresh, path).map_err(|source| CertificateError::File { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn an_authority_stays_and_issues_more() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("certs");
        let first = Authority::open(&folder).unwrap();
        let one = first.issue(&names(&["hub-1", "10.0.0.1"])).unwrap();
        let kept = fs::read(folder.join("authority.pem")).unwrap();
        let again = Authority::open(&folder).unwrap();
        let two = again.issue(&names(&["::1"])).unwrap();
        assert!(first.is_new() && !again.is_new());
        assert_eq!(fs::read(folder.join("authority.pem")).unwrap(), kept);
        let before = fs::read(&one.certificate).unwrap();
        assert_eq!(again.issue(&names(&["hub-1"])).unwrap(), one);
        assert_ne!(fs::read(&one.certificate).unwrap(), before, "the certificate was not renewed");

        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&folder), 0o700);
        for path in [one.key, two.key, folder.join("authority.key")] {
            assert_eq!(mode(&path), 0o600, "{}", path.display());
        }
        // Others may read the certificates, as far as the user lets them read any file.
        let usual = dir.path().join("usual");
        fs::write(&usual, "").unwrap();
        for path in [one.certificate, folder.join("authority.pem")] {
            assert_eq!(mode(&path), mode(&usual) & 0o644, "{}", path.display());
        }
        fs::remove_file(folder.join("authority.key")).unwrap();
        assert!(matches!(Authority::open(&folder), Err(CertificateError::IncompleteAuthority(_))));
    }

    #[test]
    fn only_names_and_addresses_are_certified() {
        for name in ["hub-1", "hub-1.example.com", "*.hub.default.svc", "10.0.0.1", "fd00::1"] {
            assert!(is_name(name), "{name}");
        }
        for text in ["", "hub-1:8300", "../hub", "a/b", "authority", "http://hub", "*", ".."] {
            assert!(!is_name(text), "{text}");
        }
    }
}
