//! Opens connections to the server. The files with certificates that `DATABASE_URL` names are read here, because the client
//! library overlooks blocks that are indented or follow a byte order mark.

use std::error::Error;

use hub_tls::{authorities, certificate_hint, private_key_pem};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, Connection, PgConnection};

/// Connects. Reads the files each time, so that a new connection uses a renewed certificate.
pub(super) async fn connect(options: &PgConnectOptions) -> sqlx::Result<PgConnection> {
    let connected = PgConnection::connect_with(&with_files(options).await?).await;
    connected.map_err(|error| match certificate_hint(&error.to_string()) {
        Some(advice) => sqlx::Error::Tls(advice.into()),
        None => error,
    })
}

/// Replaces the names of files with their content.
async fn with_files(options: &PgConnectOptions) -> sqlx::Result<PgConnectOptions> {
    let mode = options.get_ssl_mode();
    let mut complete = options.clone();
    if matches!(mode, PgSslMode::Disable | PgSslMode::Allow) {
        return Ok(complete);
    }
    for (name, value) in options.to_url_lossy().query_pairs() {
        // This is how the library shows a file.
        let Some(path) = value.strip_prefix("file: ") else { continue };
        match with_file(complete.clone(), &name, path).await {
            Ok(more) => complete = more,
            // If the server does not offer TLS, the library does not need the file.
            Err(_) if matches!(mode, PgSslMode::Prefer) => {}
            Err(reason) => {
                let unfit = format!("{name}: {path} cannot be used: {reason}");
                return Err(sqlx::Error::Configuration(unfit.into()));
            }
        }
    }
    Ok(complete)
}

async fn with_file(
    options: PgConnectOptions,
    name: &str,
    path: &str,
) -> Result<PgConnectOptions, Box<dyn Error + Send + Sync>> {
    let bytes = tokio::fs::read(path).await?;
    Ok(match name {
        "sslrootcert" => options.ssl_root_cert_from_pem(authorities(&bytes)?.into_bytes()),
        "sslcert" => options.ssl_client_cert_from_pem(authorities(&bytes)?),
        "sslkey" => options.ssl_client_key_from_pem(private_key_pem(&bytes)?),
        _ => options,
    })
}

#[cfg(test)]
mod tests {
    use secrecy::SecretString;

    use super::*;
    use crate::postgres::setup::parse;

    /// Two blocks, of which the library would overlook the first.
    fn saved(label: &str) -> String {
        let block = format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        format!("\u{feff}  {block}{block}")
    }

    async fn given(url: String) -> sqlx::Result<Vec<(String, String)>> {
        let complete = with_files(&parse(&SecretString::from(url)).unwrap()).await?;
        Ok(complete.to_url_lossy().query_pairs().into_owned().collect())
    }

    #[tokio::test]
    async fn every_block_of_a_file_is_used() {
        let folder = tempfile::tempdir().unwrap();
        let mut url = "postgres://hub@localhost/hub?sslmode=verify-full".to_owned();
        let files = [("sslrootcert", "CERTIFICATE"), ("sslcert", "CERTIFICATE"), ("sslkey", "PRIVATE KEY")];
        for (name, label) in files {
            let path = folder.path().join(name);
            std::fs::write(&path, saved(label)).unwrap();
            url.push_str(&format!("&{name}={}", path.display()));
        }
        let given = given(url).await.unwrap();
        let blocks = |name: &str| {
            let (_, text) = given.iter().find(|(known, _)| known == name).unwrap();
            text.lines().filter(|line| line.starts_with("-----BEGIN")).count()
        };
        assert_eq!(files.map(|(name, _)| blocks(name)), [2, 2, 1]);
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_used_is_named_if_it_is_needed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        std::fs::write(&path, saved("PUBLIC KEY")).unwrap();
        let url = |mode: &str| {
            format!("postgres://hub@localhost/hub?sslmode={mode}&sslrootcert={}", path.display())
        };
        for mode in ["require", "verify-ca", "verify-full"] {
            let error = given(url(mode)).await.unwrap_err().to_string();
            assert!(error.contains("ca.pem") && error.contains("it holds no certificate"), "{error}");
        }
        for mode in ["disable", "prefer"] {
            given(url(mode)).await.unwrap();
        }
    }
}
