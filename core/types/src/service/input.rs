//! The requests about services.

use serde::Serialize;
use serde_with::skip_serializing_none;

use super::ServiceSettings;
use crate::id::InstanceId;

/// A service to register, or to update. `{"name", "url"}` is enough.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"name": "inventory", "url": "http://10.0.0.5:9000"})))]
pub struct RegistrationInput {
    /// Its unique name.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")
    )]
    pub name: String,
    /// Short form for a single instance with this URL.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 2048))]
    pub url: Option<String>,
    /// Its instances; those not named here stay as they are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub instances: Vec<InstanceInput>,
    /// Names the manifest that manages it. If left out, an existing service keeps its label.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<String>,
    /// Base64 of 24 to 64 bytes, with or without `whsec_` before it. A new service gets this secret instead
    /// of a random one. For an existing service, it must be one of its valid secrets.
    pub signing_secret: Option<String>,
    /// Its settings.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub settings: ServiceSettings,
}

/// An instance of a service.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceInput {
    /// Unique within the service; derived from the URL if left out.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub id: Option<InstanceId>,
    /// Base URL: `http` or `https`, without credentials, query or fragment.
    #[cfg_attr(
        feature = "openapi",
        schema(example = "http://10.0.0.5:9000", min_length = 1, max_length = 2048)
    )]
    pub url: String,
    /// Share of the deliveries; 100 unless another owner has set it.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
    pub weight: Option<u16>,
}

/// The next signing secret.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({})))]
pub struct SecretInput {
    /// Base64 of 24 to 64 bytes, with or without `whsec_` before it; a random one if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
}

/// Whether an instance is under maintenance.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"maintenance": true})))]
pub struct MaintenanceInput {
    /// True: no deliveries, whatever the checks say.
    pub maintenance: bool,
}
