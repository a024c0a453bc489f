//! Messages: what a sender gives, what the hub keeps, and how a message moves between its states.

mod dead_group;
mod dead_letter_budget;
mod draft;
mod filter;
mod line;
mod new_message;
mod record;
mod state;
mod turn;

pub use dead_group::{DeadGroup, DeadGroups};
pub use dead_letter_budget::DeadLetterBudget;
pub use draft::{CheckBack, Draft};
pub use filter::{Cursor, Filter, PAGE_BYTES, Page};
pub use line::{Line, Lines};
pub use new_message::{Fingerprint, Hold, IdempotencyKey, Limits, NewMessage, Priority};
pub use record::{Attempt, Holder, Message, Record};
pub use state::{Status, Transition, UnknownStatus};
pub use turn::{LIFT, Stretch, turns};
