//! Bulk jobs: one order for many messages, carried out page by page.
//!
//! `order` is what an operator asks for, `record` is how far a job has come, and `table` holds all jobs. `find` reads the
//! messages of a job from the store, `fate` tells what has already been done with a message, and `again` makes a new message from
//! an old one. The node that leads the control group does the work. It notes each page in the control state before it touches the
//! page's messages, and the result after that, so the next leader neither repeats nor miscounts anything.

mod again;
mod fate;
mod find;
mod order;
mod record;
mod table;

pub use again::again;
pub use fate::{Verdict, settled};
pub use find::{Found, find};
pub use order::{Action, Choice, MAX_IDS, MAX_PER_SECOND, Order};
pub use record::{Deferred, Item, Job, Place, Status, Tally, Turn};
pub use table::{JobId, Jobs, KEPT, MAX_RUNNING};
