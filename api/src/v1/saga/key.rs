//! Reads the key and the sender with which a request names a saga.

use hub_core::message::is_ordering_key;
use hub_types::saga::SagaKeyInput;

use crate::extract::bad_field;
use crate::json::Reader;
use crate::problem::Problem;

pub(super) fn read_saga_key(reader: &mut Reader<'_, '_, '_>) -> SagaKeyInput {
    SagaKeyInput {
        sender_service: reader.parsed("sender_service"),
        key: reader.required("key", read_key).unwrap_or_default(),
    }
}

pub(super) fn no_sender() -> Problem {
    bad_field("/sender_service", "is required: the token speaks for no service")
}

pub(super) fn read_key(reader: &mut Reader<'_, '_, '_>, name: &str) -> Option<String> {
    let key = reader.string(name)?;
    if !is_ordering_key(&key) {
        reader.invalid(name, "must be 1 to 128 characters, none of them a control character");
    }
    Some(key)
}
