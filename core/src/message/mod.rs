//! Messages: what a sender gives, what the hub keeps, and how a message moves between its states.

mod aging;
mod blocked_key;
mod correlation;
mod dead_letter_group;
mod dead_letter_space;
mod derivation;
mod derived_id;
mod draft;
mod extras;
mod filter;
mod new_message;
mod record;
mod repeat;
mod reply;
mod state;
mod summary;
mod template;

pub use aging::{AGING_INTERVAL, PriorityRange, priority_ranges};
pub use blocked_key::{BlockCause, BlockedKey, BlockedKeyCount};
pub use dead_letter_group::{DeadGroup, DeadGroups};
pub use dead_letter_space::{DeadLetterLoad, DeadLetterSpace};
pub use derivation::Derivation;
pub(crate) use derived_id::hash_parts;
pub use derived_id::{derived_id, late_due_time};
pub(crate) use draft::MAX_LABEL_CHARS;
pub use draft::{Draft, check_tenant, is_ordering_key};
pub use extras::{Extras, SagaExtras};
pub use filter::{Cursor, Filter, ListOrder, MAX_PAGE_BYTES, Page};
pub use hub_types::message_input::{CheckInput, MessageContext, MessageInput};
pub use new_message::{Fingerprint, HoldKind, IdempotencyKey, Limits, NewMessage, Priority};
pub use record::{Attempt, ClaimHolder, Message, Record};
pub use reply::{MAX_REPLY_BYTES, reply_text};
pub use state::{Status, Transition};
pub use summary::{ClaimSummary, Summary};
pub use template::Template;
