//! The last version of a registration in the log, with [tagged fields](super::tagged).

use hub_types::service::SettingsPatch;
use prost::{Message, Oneof};

use super::KIND_REGISTER;
use super::settings::SettingsV1;
use super::tagged::{self, narrow, parse};
use crate::codec::{CodecError, Envelope};
use crate::control::{ServiceUpdate, SettingsChange, WeightChange};

pub(super) const VERSION: u16 = 10;

#[derive(Clone, PartialEq, Message)]
struct RegisterV10 {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(oneof = "Change", tags = "3, 4")]
    change: Option<Change>,
    #[prost(message, required, tag = "5")]
    defaults: SettingsV1,
    #[prost(message, repeated, tag = "6")]
    instances: Vec<Address>,
    #[prost(string, optional, tag = "7")]
    label: Option<String>,
    #[prost(string, tag = "8")]
    fresh_secret: String,
    #[prost(bool, tag = "9")]
    is_own_secret: bool,
    #[prost(uint64, optional, tag = "10")]
    if_revision: Option<u64>,
    #[prost(bool, tag = "11")]
    must_exist: bool,
    #[prost(bool, tag = "12")]
    take_over: bool,
}

#[derive(Clone, PartialEq, Oneof)]
enum Change {
    #[prost(message, tag = "3")]
    Replace(SettingsV1),
    #[prost(message, tag = "4")]
    Patch(Patch),
}

#[derive(Clone, PartialEq, Message)]
struct Patch {
    #[prost(message, required, tag = "1")]
    set: SettingsV1,
    /// By their names in the API.
    #[prost(string, repeated, tag = "2")]
    unset: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct Address {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    url: String,
    #[prost(uint32, optional, tag = "3")]
    weight: Option<u32>,
    #[prost(bool, tag = "4")]
    unsets_weight: bool,
}

pub(super) fn encode(update: &ServiceUpdate) -> Envelope {
    let change = match &update.change {
        SettingsChange::Keep => None,
        SettingsChange::Replace(settings) => Some(Change::Replace(settings.into())),
        SettingsChange::Patch(SettingsPatch { set, unset }) => Some(Change::Patch(Patch {
            set: set.into(),
            unset: unset.iter().map(ToString::to_string).collect(),
        })),
    };
    let instances = update.instances.iter().map(|(id, url, weight)| Address {
        id: id.to_string(),
        url: url.to_string(),
        weight: match weight {
            WeightChange::Set(weight) => Some((*weight).into()),
            WeightChange::Keep | WeightChange::Unset => None,
        },
        unsets_weight: *weight == WeightChange::Unset,
    });

    let body = RegisterV10 {
        name: update.name.to_string(),
        owner: update.owner.into_str().into(),
        change,
        defaults: (&update.defaults).into(),
        instances: instances.collect(),
        label: update.label.as_deref().map(str::to_owned),
        fresh_secret: update.fresh_secret.to_string(),
        is_own_secret: update.is_own_secret,
        if_revision: update.if_revision,
        must_exist: update.must_exist,
        take_over: update.take_over,
    };
    tagged::envelope(KIND_REGISTER, VERSION, &body)
}

pub(super) fn decode(body: &[u8]) -> Result<ServiceUpdate, CodecError> {
    let stored: RegisterV10 = tagged::decode(body)?;
    let change = match stored.change {
        None => SettingsChange::Keep,
        Some(Change::Replace(settings)) => SettingsChange::Replace(settings.try_into()?),
        Some(Change::Patch(Patch { set, unset })) => SettingsChange::Patch(SettingsPatch {
            set: set.try_into()?,
            unset: unset.into_iter().map(parse).collect::<Result<_, _>>()?,
        }),
    };
    let instances = stored.instances.into_iter().map(|Address { id, url, weight, unsets_weight }| {
        let weight = match weight {
            Some(weight) => WeightChange::Set(narrow(weight)?),
            None if unsets_weight => WeightChange::Unset,
            None => WeightChange::Keep,
        };
        Ok((parse(id)?, url.into(), weight))
    });

    Ok(ServiceUpdate {
        name: parse(stored.name)?,
        owner: parse(stored.owner)?,
        change,
        defaults: stored.defaults.try_into()?,
        instances: instances.collect::<Result<_, CodecError>>()?,
        label: stored.label.map(Into::into),
        fresh_secret: stored.fresh_secret.into(),
        is_own_secret: stored.is_own_secret,
        if_revision: stored.if_revision,
        must_exist: stored.must_exist,
        take_over: stored.take_over,
    })
}
