//! The files of a port: read whole, and compared with their last content.

use std::path::{Path, PathBuf};

use super::PemError;

/// The files that a port uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// Its certificate, and the intermediate ones up to its authority.
    pub certificate: PathBuf,
    /// The key of the certificate.
    pub key: PathBuf,
    /// The authorities that must have issued the peer's certificate; `None` if it needs none.
    pub authorities: Option<PathBuf>,
}

/// A file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be used: {cause}", path.display())]
pub struct FileError {
    /// Its setting, without the section.
    pub setting: &'static str,
    pub path: PathBuf,
    /// What is wrong with the file.
    pub cause: Cause,
}

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// It cannot be read.
    #[error("{0}")]
    Unreadable(String),
    /// It holds no usable certificate or key.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// It does not match the other files, or is of an unsupported kind.
    #[error("{0}")]
    Incompatible(String),
}

/// The content of a file, or why it could not be read.
type FileContent = Result<Vec<u8>, String>;

/// The contents at the last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileContents {
    certificate: FileContent,
    key: FileContent,
    authorities: Option<FileContent>,
}

impl Files {
    pub(super) fn read(&self) -> FileContents {
        let read = |path: &Path| std::fs::read(path).map_err(|error| error.to_string());
        FileContents {
            certificate: read(&self.certificate),
            key: read(&self.key),
            authorities: self.authorities.as_deref().map(read),
        }
    }

    pub(super) fn certificate_error(&self, cause: impl Into<Cause>) -> FileError {
        FileError { setting: "cert_file", path: self.certificate.clone(), cause: cause.into() }
    }

    pub(super) fn key_error(&self, cause: impl Into<Cause>) -> FileError {
        FileError { setting: "key_file", path: self.key.clone(), cause: cause.into() }
    }

    pub(super) fn authorities_error(&self, cause: impl Into<Cause>) -> FileError {
        let path = self.authorities.clone().unwrap_or_default();
        FileError { setting: "ca_file", path, cause: cause.into() }
    }
}

fn bytes_of(content: &FileContent) -> Result<&[u8], Cause> {
    content.as_deref().map_err(|reason| Cause::Unreadable(reason.clone()))
}

impl FileContents {
    pub(super) fn certificate(&self, files: &Files) -> Result<&[u8], FileError> {
        bytes_of(&self.certificate).map_err(|cause| files.certificate_error(cause))
    }

    pub(super) fn key(&self, files: &Files) -> Result<&[u8], FileError> {
        bytes_of(&self.key).map_err(|cause| files.key_error(cause))
    }

    /// Empty if no file is set.
    pub(super) fn authorities(&self, files: &Files) -> Result<&[u8], FileError> {
        let content = self.authorities.as_ref().map_or(Ok(&[][..]), bytes_of);
        content.map_err(|cause| files.authorities_error(cause))
    }
}
