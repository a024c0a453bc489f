//! The TLS parameters of a connection URL, and the files that they name. The files are read here, because
//! sqlx reads neither DER nor UTF-16, and overlooks a block that follows a byte order mark.
//!
//! sqlx trusts only the authorities that it gets from here: see `support/webpki-roots`.

use hub_tls::{PemError, authorities, private_key_pem, public_authorities, system_authorities};
use sqlx::postgres::{PgConnectOptions, PgSslMode};

/// The value of `sslrootcert` that stands for the trust store of the operating system.
const SYSTEM: &str = "system";

/// Each certificate and key is the name of a file, or PEM text.
pub(super) struct TlsOptions {
    pub(super) mode: PgSslMode,
    root_cert: Option<String>,
    client_cert: Option<String>,
    client_key: Option<String>,
}

impl TlsOptions {
    /// Takes `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.
    pub(super) fn new(
        mode: Option<&str>,
        root_cert: Option<String>,
        client_cert: Option<String>,
        client_key: Option<String>,
    ) -> Result<Self, &'static str> {
        let mode = mode.map(str::parse::<PgSslMode>).transpose();
        let mode =
            mode.map_err(|_| "sslmode must be disable, allow, prefer, require, verify-ca or verify-full")?;
        let mode = match (mode, root_cert.as_deref()) {
            // Anybody gets a certificate from a public authority, so only its name proves something.
            (None | Some(PgSslMode::VerifyFull), Some(SYSTEM)) | (Some(PgSslMode::VerifyCa), None) => {
                PgSslMode::VerifyFull
            }
            (Some(_), Some(SYSTEM)) => return Err("sslrootcert=system needs sslmode=verify-full"),
            (Some(PgSslMode::Require), Some(_)) => PgSslMode::VerifyCa,
            (mode, _) => mode.unwrap_or(PgSslMode::Prefer),
        };
        Ok(Self { mode, root_cert, client_cert, client_key })
    }

    /// Adds the mode and the certificates. Reads the files each time, so that a new connection uses a renewed
    /// certificate.
    pub(super) async fn apply(&self, options: PgConnectOptions) -> Result<PgConnectOptions, String> {
        let mut options = options.ssl_mode(self.mode);
        if matches!(self.mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull) {
            options = options.ssl_root_cert_from_pem(self.authorities().await?.into_bytes());
        }
        // sqlx then reports an unusable file only if the connection gets encrypted.
        let is_optional = matches!(self.mode, PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer);
        if let Some(source) = &self.client_cert {
            options = match read_pem("sslcert", source, authorities).await {
                Err(_) if is_optional => options.ssl_client_cert(source),
                pem => options.ssl_client_cert_from_pem(pem?),
            };
        }
        if let Some(source) = &self.client_key {
            options = match read_pem("sslkey", source, private_key_pem).await {
                Err(_) if is_optional => options.ssl_client_key(source),
                pem => options.ssl_client_key_from_pem(pem?),
            };
        }
        Ok(options)
    }

    async fn authorities(&self) -> Result<String, String> {
        match self.root_cert.as_deref() {
            None => Ok(public_authorities()),
            Some(SYSTEM) => {
                let read = async { tokio::task::spawn_blocking(system_authorities).await? };
                read.await
                    .map_err(|error| format!("sslrootcert: the system's trust store cannot be read: {error}"))
            }
            Some(source) => read_pem("sslrootcert", source, authorities).await,
        }
    }
}

async fn read_pem(
    parameter: &str,
    source: &str,
    to_pem: fn(&[u8]) -> Result<String, PemError>,
) -> Result<String, String> {
    if source.trim_start().starts_with("-----BEGIN") {
        return to_pem(source.as_bytes()).map_err(|error| format!("{parameter} cannot be used: {error}"));
    }
    let bytes = tokio::fs::read(source)
        .await
        .map_err(|error| format!("{parameter}: {source} cannot be read: {error}"))?;
    to_pem(&bytes).map_err(|error| format!("{parameter}: {source} cannot be used: {error}"))
}

#[cfg(test)]
mod tests {
    use sqlx::ConnectOptions as _;

    use crate::postgres::DatabaseUrl;

    /// Two blocks, of which sqlx would overlook the first.
    fn saved(label: &str) -> String {
        let block = format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        format!("\u{feff}{block}{block}")
    }

    /// How many PEM blocks sqlx gets for `sslrootcert`, `sslcert` and `sslkey`.
    async fn count_blocks(query: &str) -> Result<[usize; 3], String> {
        let url = DatabaseUrl::parse(&format!("postgres://hub@localhost/hub?{query}")).unwrap();
        let given = url.tls.apply(url.servers[0].clone()).await?.to_url_lossy();
        Ok(["sslrootcert", "sslcert", "sslkey"].map(|name| {
            let (_, text) = given.query_pairs().find(|(known, _)| known == name).unwrap_or_default();
            text.lines().filter(|line| line.starts_with("-----BEGIN")).count()
        }))
    }

    #[tokio::test]
    async fn every_block_of_a_file_is_used_and_no_other_authority() {
        let folder = tempfile::tempdir().unwrap();
        let mut query = "sslmode=verify-full".to_owned();
        for (name, label) in
            [("sslrootcert", "CERTIFICATE"), ("sslcert", "CERTIFICATE"), ("sslkey", "PRIVATE KEY")]
        {
            let path = folder.path().join(name);
            std::fs::write(&path, saved(label)).unwrap();
            query.push_str(&format!("&{name}={}", path.display()));
        }
        assert_eq!(count_blocks(&query).await.unwrap(), [2, 2, 1]);
    }

    #[tokio::test]
    async fn without_a_file_the_public_authorities_are_trusted() {
        let [authorities, ..] = count_blocks("sslmode=verify-full").await.unwrap();
        assert!(authorities > 50, "{authorities}");
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_used_is_named_if_it_is_needed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        std::fs::write(&path, saved("PUBLIC KEY")).unwrap();
        let query = |mode: &str| format!("sslmode={mode}&sslrootcert={}", path.display());
        for mode in ["require", "verify-ca", "verify-full"] {
            let error = count_blocks(&query(mode)).await.unwrap_err();
            assert!(error.contains("ca.pem") && error.contains("it holds no certificate"), "{error}");
        }
        for mode in ["disable", "prefer"] {
            count_blocks(&query(mode)).await.unwrap();
        }
    }
}
