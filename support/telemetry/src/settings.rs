//! The operator's settings for tracing, in OpenTelemetry's own terms.

use std::str::FromStr;

use hyper::Uri;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::Authority;
use hyper_util::client::proxy::matcher::Intercept;
use opentelemetry::KeyValue;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;

/// Path of the collector for spans over HTTP, below its base URL.
const TRACES_PATH: &str = "/v1/traces";
/// The usual ports of collectors.
const GRPC_PORT: u16 = 4317;
const HTTP_PORT: u16 = 4318;
const INVALID_URL: &str = "must be a URL such as http://collector:4317";
/// The default service name of spans.
const DEFAULT_SERVICE_NAME: &str = "message-hub";

/// The settings as they were written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings<'a> {
    /// Base URL of the collector.
    pub endpoint: Option<&'a str>,
    /// Full URL for spans; overrides `endpoint`.
    pub traces_endpoint: Option<&'a str>,
    /// `grpc` or `http/protobuf`.
    pub protocol: Option<&'a str>,
    /// `name=value,…`, values percent-encoded.
    pub headers: Option<&'a str>,
    /// Overrides `protocol`.
    pub traces_protocol: Option<&'a str>,
    /// Overrides `headers`.
    pub traces_headers: Option<&'a str>,
    /// A list of exporters; `none` turns tracing off.
    pub exporter: Option<&'a str>,
    /// `true` turns tracing off.
    pub disabled: Option<&'a str>,
    /// The service name of spans.
    pub service_name: Option<&'a str>,
    /// `name=value,…`, values percent-encoded.
    pub resource_attributes: Option<&'a str>,
    /// Which traces are recorded.
    pub sampler: Option<&'a str>,
    /// The share of traces to record, 0 to 1, for the samplers that take one.
    pub sampler_arg: Option<&'a str>,
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSetting {
    /// Its name in [`Settings`].
    pub setting: &'static str,
    /// What it must be.
    pub detail: String,
}

/// The protocol of the collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Grpc,
    Http,
}

/// Validated settings.
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) protocol: Protocol,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) resource: Vec<KeyValue>,
    pub(crate) sampler: Sampler,
    pub(crate) proxy: Option<Intercept>,
    warnings: Vec<InvalidSetting>,
}

impl Options {
    /// Where the spans go.
    #[must_use]
    pub const fn uri(&self) -> &Uri {
        &self.uri
    }

    /// The settings that are ignored, as OpenTelemetry specifies for unknown words and numbers.
    #[must_use]
    pub fn warnings(&self) -> &[InvalidSetting] {
        &self.warnings
    }

    /// Reaches the collector through a tunnel of this proxy.
    #[must_use]
    pub fn with_proxy(self, proxy: Option<Intercept>) -> Self {
        Self { proxy, ..self }
    }
}

fn ignored(setting: &'static str, expected: &str) -> InvalidSetting {
    InvalidSetting { setting, detail: format!("is ignored: it must be {expected}") }
}

impl Settings<'_> {
    /// Validates the settings. `None`: tracing is off or no collector is set, and the other settings are
    /// ignored.
    ///
    /// # Errors
    /// All settings that cannot be used.
    pub fn validate(&self) -> Result<Option<Options>, Vec<InvalidSetting>> {
        let (setting, url) = match (self.traces_endpoint, self.endpoint) {
            (Some(url), _) => ("traces_endpoint", url),
            (None, Some(url)) => ("endpoint", url),
            (None, None) => return Ok(None),
        };
        let mut warnings = Vec::new();
        if !self.is_enabled(&mut warnings) {
            return Ok(None);
        }
        let mut mistakes = Vec::new();
        let mut take = |setting, detail| mistakes.push(InvalidSetting { setting, detail });
        let base = parse_endpoint(url).map_err(|detail| take(setting, detail)).ok();
        let headers_setting = if self.traces_headers.is_some() { "traces_headers" } else { "headers" };
        let headers = parse_headers(self.traces_headers.or(self.headers));
        let headers = headers.map_err(|detail| take(headers_setting, detail)).ok();
        let resource = self.resource().map_err(|detail| take("resource_attributes", detail)).ok();
        let (Some(base), Some(headers), Some(resource)) = (base, headers, resource) else {
            return Err(mistakes);
        };
        let protocol = self.protocol(&base, &mut warnings);
        let sampler = self.sampler(&mut warnings);
        let uri = match protocol {
            // gRPC takes the whole path from the method's name.
            Protocol::Grpc => format!("{}://{}", base.scheme_str().unwrap_or("http"), authority(&base)),
            Protocol::Http if self.traces_endpoint.is_some() => base.to_string(),
            Protocol::Http => format!("{}{TRACES_PATH}", base.to_string().trim_end_matches('/')),
        };
        let uri =
            uri.parse().map_err(|_| vec![InvalidSetting { setting, detail: INVALID_URL.to_owned() }])?;
        Ok(Some(Options { protocol, uri, headers, resource, sampler, proxy: None, warnings }))
    }

    fn is_enabled(&self, warnings: &mut Vec<InvalidSetting>) -> bool {
        match self.disabled.map(str::to_ascii_lowercase).as_deref() {
            Some("true") => return false,
            Some("false") | None => {}
            Some(_) => warnings.push(ignored("disabled", "true or false")),
        }
        let mut exporters = self.exporter.unwrap_or("otlp").split(',').map(str::trim);
        if !exporters.clone().any(|name| name.eq_ignore_ascii_case("otlp")) {
            warnings.push(ignored("exporter", "otlp or none"));
        }
        !exporters.any(|name| name.eq_ignore_ascii_case("none"))
    }

    fn protocol(&self, base: &Uri, warnings: &mut Vec<InvalidSetting>) -> Protocol {
        for (setting, name) in [("traces_protocol", self.traces_protocol), ("protocol", self.protocol)] {
            match name.map(str::to_ascii_lowercase).as_deref() {
                Some("grpc") => return Protocol::Grpc,
                Some("http/protobuf") => return Protocol::Http,
                Some("http/json") => {
                    let detail = "http/json is not supported: the hub uses http/protobuf".to_owned();
                    warnings.push(InvalidSetting { setting, detail });
                    return Protocol::Http;
                }
                Some(_) => warnings.push(ignored(setting, "grpc or http/protobuf")),
                None => {}
            }
        }
        match (base.port_u16(), base.path()) {
            (Some(HTTP_PORT), _) => Protocol::Http,
            (Some(GRPC_PORT), _) | (_, "/") => Protocol::Grpc,
            _ => Protocol::Http,
        }
    }

    /// Attributes that all spans of a node share.
    fn resource(&self) -> Result<Vec<KeyValue>, String> {
        let version = KeyValue::new("service.version", env!("CARGO_PKG_VERSION"));
        let mut attributes = vec![KeyValue::new("service.name", DEFAULT_SERVICE_NAME), version];
        for (name, value) in parse_pairs(self.resource_attributes)? {
            attributes.push(KeyValue::new(name, value));
        }
        if let Some(name) = self.service_name {
            attributes.push(KeyValue::new("service.name", name.to_owned()));
        }
        Ok(attributes)
    }

    fn sampler(&self, warnings: &mut Vec<InvalidSetting>) -> Sampler {
        let below = |root| Sampler::ParentBased(Box::new(root));
        match &*self.sampler.unwrap_or("parentbased_always_on").to_ascii_lowercase() {
            "always_on" => Sampler::AlwaysOn,
            "always_off" => Sampler::AlwaysOff,
            "traceidratio" => Sampler::TraceIdRatioBased(self.sample_ratio(warnings)),
            "parentbased_always_on" => below(Sampler::AlwaysOn),
            "parentbased_always_off" => below(Sampler::AlwaysOff),
            "parentbased_traceidratio" => below(Sampler::TraceIdRatioBased(self.sample_ratio(warnings))),
            _ => {
                let known = "one of parentbased_always_on, parentbased_always_off, parentbased_traceidratio, \
                             always_on, always_off, traceidratio";
                warnings.push(ignored("sampler", known));
                below(Sampler::AlwaysOn)
            }
        }
    }

    fn sample_ratio(&self, warnings: &mut Vec<InvalidSetting>) -> f64 {
        match self.sampler_arg.map_or(Ok(1.0), str::parse) {
            Ok(share @ 0.0..=1.0) => share,
            _ => {
                warnings.push(ignored("sampler_arg", "a number from 0 to 1"));
                1.0
            }
        }
    }
}

fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", Authority::as_str)
}

fn parse_endpoint(url: &str) -> Result<Uri, String> {
    let uri = Uri::from_str(url).ok().filter(|uri| {
        let is_host = !authority(uri).is_empty() && !authority(uri).contains('@');
        is_host && matches!(uri.scheme_str(), Some("http" | "https")) && uri.query().is_none()
    });
    uri.ok_or_else(|| INVALID_URL.to_owned())
}

/// Header values may be secrets, so no error shows one.
fn parse_headers(text: Option<&str>) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in parse_pairs(text)? {
        let name = HeaderName::from_str(&name).map_err(|_| "has an invalid header name".to_owned())?;
        let mut value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| format!("has an invalid value for {name}"))?;
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

fn parse_pairs(text: Option<&str>) -> Result<Vec<(String, String)>, String> {
    let items = text.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty());
    let pair = |item: &str| {
        let (name, value) = item.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((name.trim().to_owned(), value.into_owned())).filter(|(name, _)| !name.is_empty())
    };
    let pairs: Option<Vec<_>> = items.map(pair).collect();
    pairs.ok_or_else(|| "must be comma-separated name=value pairs, with percent-encoded values".to_owned())
}
