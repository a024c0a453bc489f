//! When the certificates that this node uses expire. Their files may already hold others.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hub_tls::Tls;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use crate::config::Config;

/// The files with authorities that a node reads only at its start, each with its setting.
fn read_at_start(config: &Config) -> Vec<(&'static str, PathBuf)> {
    let tracing = &config.tracing;
    // Without a collector, the tracing settings may be meant for other programs.
    let collector = matches!(tracing.settings().validate(), Ok(Some(_)));
    let files = [
        ("delivery.ca_file", &config.delivery.ca_file),
        ("rabbitmq.ca_file", &config.rabbitmq.ca_file),
        ("redis.ca_file", &config.redis.ca_file),
        ("tracing.ca_file", &tracing.ca_file.clone().filter(|_| collector)),
    ];
    files.into_iter().filter_map(|(setting, path)| Some((setting, path.clone()?))).collect()
}

/// When each certificate expires, in seconds since 1970, if that can be read.
type Expiries = Vec<Option<i64>>;

fn expiries_of(certificates: &[impl AsRef<[u8]>]) -> Expiries {
    certificates.iter().map(|found| not_after(found.as_ref())).collect()
}

/// `None` if the file cannot be used, which the part that needs it reports.
fn expiries_in(path: &Path) -> Option<Expiries> {
    Some(expiries_of(&hub_tls::certificates(&std::fs::read(path).ok()?).ok()?))
}

fn not_after(der: &[u8]) -> Option<i64> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

/// Exports the expiry times. Asks the ports whenever metrics are collected.
pub(super) struct CertificateCollector {
    raft: Arc<Tls>,
    rest: Arc<Tls>,
    /// Those that stay in use until the node restarts, by setting.
    fixed: Vec<(&'static str, Expiries)>,
    /// Deliveries read this file for each new connection.
    client_certificate: Option<PathBuf>,
    expiry: IntGaugeVec,
    /// One reader at a time.
    collect_lock: Mutex<()>,
}

impl CertificateCollector {
    /// For the two ports, and the authorities that the settings name.
    pub(super) fn new(config: &Config, raft: Arc<Tls>, rest: Arc<Tls>) -> Result<Self, prometheus::Error> {
        let expiry = IntGaugeVec::new(
            Opts::new(
                "hub_certificate_expiry_timestamp_seconds",
                "Expiry time of each certificate as a Unix timestamp, by the setting that names its file and its number in that file",
            ),
            &["setting", "number"],
        )?;
        let files = read_at_start(config).into_iter();
        let fixed = files.filter_map(|(setting, path)| Some((setting, expiries_in(&path)?))).collect();
        Ok(Self {
            raft,
            rest,
            fixed,
            client_certificate: config.delivery.cert_file.clone(),
            expiry,
            collect_lock: Mutex::default(),
        })
    }
}

impl Collector for CertificateCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.expiry.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _reading = self.collect_lock.lock();
        self.expiry.reset();
        let current = [
            ("raft.tls.cert_file", expiries_of(&self.raft.chain())),
            ("raft.tls.ca_file", expiries_of(&self.raft.authorities())),
            ("rest.tls.cert_file", expiries_of(&self.rest.chain())),
            (
                "delivery.cert_file",
                self.client_certificate.as_deref().and_then(expiries_in).unwrap_or_default(),
            ),
        ];
        for (setting, ends) in current.iter().chain(&self.fixed) {
            for (number, end) in (1_u32..).zip(ends) {
                if let Some(end) = end {
                    self.expiry.with_label_values(&[*setting, number.to_string().as_str()]).set(*end);
                }
            }
        }
        self.expiry.collect()
    }
}

#[cfg(test)]
mod tests {
    use hub_tls::{Files, Mode, PortKind};
    use prometheus::Registry;

    use super::*;
    use crate::config::{Inputs, load};

    /// Expires in 2036, so the year is written with two digits.
    const SOON: &str = "\
-----BEGIN CERTIFICATE-----
MIIBczCCARmgAwIBAgIUETk7LOEeO0uxrHQnC0pbLifs3PkwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEdGVzdDAeFw0yNjEyMjAwMDQ4MjJaFw0zNjEyMTcwMDQ4MjJa
MA8xDTALBgNVBAMMBHRlc3QwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAARkrMN+
xOnbOe++kw8Maqm2j++0LFyuGor3UMGa2FHPKoElUgmYWPpGR0IiclkJXf1NPDzy
JlOvAc02PM7Vt3LDo1MwUTAdBgNVHQ4EFgQUS5wtPnMQ7s5B6njr0z9zT8tFc34w
HwYDVR0jBBgwFoAUS5wtPnMQ7s5B6njr0z9zT8tFc34wDwYDVR0TAQH/BAUwAwEB
/zAKBggqhkjOPQQDAgNIADBFAiEAmzXekbQzUbuHa8LuNnA0ygzHuCt7FBwZPqt9
DSZSxhsCIGb/4kwPBBv3yS4YicZ+pCavZR8NbhccVxbirS+swXJX
-----END CERTIFICATE-----
";
    /// Expires in 2126: with four digits.
    const LATE: &str = include_str!("../../../cli/tests/fixtures/tls/authority.pem");

    const SOON_EXPIRY: i64 = 2_113_087_702;
    const LATE_EXPIRY: i64 = 4_949_038_261;

    fn defaults() -> Config {
        let empty = tempfile::NamedTempFile::new().unwrap();
        load(&Inputs { file: Some(empty.path().into()), ..Inputs::default() }).unwrap().config
    }

    fn registered(config: &Config, rest: Arc<Tls>) -> Registry {
        let registry = Registry::new();
        registry
            .register(Box::new(CertificateCollector::new(config, Arc::default(), rest).unwrap()))
            .unwrap();
        registry
    }

    fn shown(registry: &Registry) -> Vec<String> {
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    fn line(setting: &str, number: u8, end: i64) -> String {
        format!("hub_certificate_expiry_timestamp_seconds{{number=\"{number}\",setting=\"{setting}\"}} {end}")
    }

    #[test]
    fn the_authorities_of_a_trace_collector_count_where_there_is_one() {
        let mut config = defaults();
        config.tracing.ca_file = Some("/authorities.pem".into());
        assert!(read_at_start(&config).is_empty());
        config.tracing.endpoint = Some("https://collector:4317".to_owned());
        assert_eq!(read_at_start(&config), [("tracing.ca_file", PathBuf::from("/authorities.pem"))]);
    }

    #[test]
    fn authorities_that_need_a_restart_are_shown_as_they_were_at_the_start() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("authorities.pem");
        std::fs::write(&path, format!("{LATE}{SOON}")).unwrap();
        let mut config = defaults();
        config.delivery.ca_file = Some(path.clone());
        let registry = registered(&config, Arc::default());
        std::fs::write(&path, LATE).unwrap();
        let expected = [line("delivery.ca_file", 1, LATE_EXPIRY), line("delivery.ca_file", 2, SOON_EXPIRY)];
        assert_eq!(shown(&registry), expected);
    }

    #[test]
    fn a_port_shows_the_certificate_in_use_and_not_one_that_lacks_its_key() {
        let folder = tempfile::tempdir().unwrap();
        let certificate = folder.path().join("node.pem");
        let key = folder.path().join("node.key");
        let own = include_str!("../../../cli/tests/fixtures/tls/server.pem");
        std::fs::write(&certificate, own).unwrap();
        std::fs::write(&key, include_str!("../../../cli/tests/fixtures/tls/server.key")).unwrap();
        let files = Files { certificate: certificate.clone(), key, authorities: None };
        let port = Arc::new(Tls::open(Mode::Require, PortKind::Clients, files).unwrap());
        let registry = registered(&defaults(), Arc::clone(&port));
        let in_use = shown(&registry);
        assert_eq!(in_use.len(), 1);

        std::fs::write(&certificate, SOON).unwrap();
        port.reload();
        assert!(matches!(port.reload(), Some(Err(_))));
        assert_eq!(shown(&registry), in_use);

        std::fs::write(&certificate, format!("{own}\n{SOON}")).unwrap();
        assert!(matches!(port.reload(), Some(Ok(()))));
        assert_eq!(shown(&registry).last(), Some(&line("rest.tls.cert_file", 2, SOON_EXPIRY)));
    }
}
