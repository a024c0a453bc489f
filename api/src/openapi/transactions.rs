//! The problems that operations on transactions can return.

use hub_core::access::Scope;
use hub_core::error::{Code, code};

use super::problems::{BODY, CONTROL, CONTROL_WRITE, NO_BODY, OPERATORS, OperationSpec, SEND, STORE_WRITE};

/// Problems when looking up a transaction.
pub(super) const TRANSACTION: &[Code] = &[
    code::NO_TRANSACTION,
    code::TRANSACTION_GONE,
    code::FOREIGN_TRANSACTION,
    code::STORE_UNAVAILABLE,
    code::NODE_BEHIND,
];
/// Problems when messages join a transaction.
pub(super) const JOIN: &[Code] = &[code::TRANSACTION_NOT_ACTIVE];

const COORDINATORS: &[Scope] = &[Scope::Transactions, Scope::ClusterAdmin];

/// The scopes and problems of an operation; `None` if it is not about transactions.
pub(super) fn operation_spec(operation: &str) -> Option<OperationSpec> {
    let (scopes, codes): (&'static [Scope], &'static [&'static [Code]]) = match operation {
        "beginTransaction" => (
            COORDINATORS,
            &[
                BODY,
                STORE_WRITE,
                SEND,
                CONTROL_WRITE,
                JOIN,
                &[
                    code::UNKNOWN_PARTICIPANT,
                    code::BRANCH_TAKEN,
                    code::TOO_MANY_TRANSACTIONS,
                    code::ROLLED_BACK,
                ],
            ],
        ),
        "listTransactions" => (COORDINATORS, &[CONTROL]),
        "enlistParticipants" => (
            COORDINATORS,
            &[BODY, CONTROL_WRITE, TRANSACTION, JOIN, &[code::UNKNOWN_PARTICIPANT, code::BRANCH_TAKEN]],
        ),
        "attachMessages" => (COORDINATORS, &[BODY, STORE_WRITE, SEND, CONTROL_WRITE, TRANSACTION, JOIN]),
        "renewTransaction" => (COORDINATORS, &[BODY, CONTROL_WRITE, TRANSACTION, JOIN]),
        "resolveBranch" => {
            (OPERATORS, &[BODY, CONTROL_WRITE, TRANSACTION, &[code::NO_BRANCH, code::BRANCH_NOT_OPEN]])
        }
        "pauseTransactions" => (OPERATORS, &[NO_BODY, CONTROL_WRITE]),
        "resumeTransactions" => (OPERATORS, &[NO_BODY, CONTROL, CONTROL_WRITE, &[code::UNSAFE]]),
        "getTransaction" | "getTransactionOutcome" => (COORDINATORS, &[CONTROL, TRANSACTION]),
        "prepareTransaction" | "commitTransaction" => (
            COORDINATORS,
            &[NO_BODY, CONTROL_WRITE, TRANSACTION, &[code::TRANSACTION_VERSION, code::ROLLED_BACK]],
        ),
        "rollBackTransaction" => (COORDINATORS, &[NO_BODY, CONTROL_WRITE, TRANSACTION, &[code::COMMITTED]]),
        _ => return None,
    };
    Some(OperationSpec { scopes: Some(scopes), codes })
}
