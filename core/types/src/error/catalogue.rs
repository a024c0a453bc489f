//! The catalogue of coded errors. Codes are never renumbered and never reused.

use std::{fmt, io};

/// A stable error code: `HUB-nnnn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code(pub u16);

impl Code {
    /// The code for an I/O error on the data folder.
    #[must_use]
    pub fn of_io(error: &io::Error) -> Self {
        use io::ErrorKind as Kind;
        match error.kind() {
            Kind::StorageFull | Kind::QuotaExceeded => code::DISK_FULL,
            Kind::ReadOnlyFilesystem | Kind::PermissionDenied => code::NOT_WRITABLE,
            _ => code::IO,
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HUB-{:04}", self.0)
    }
}

/// What a code means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The code.
    pub code: Code,
    /// A short title, the same for every occurrence.
    pub title: &'static str,
    /// The HTTP status it is answered with; 0 for errors of the command line and of the start.
    pub status: u16,
    /// Why it happens.
    pub cause: &'static str,
    /// What to do.
    pub cure: &'static str,
}

macro_rules! catalogue {
    ($($number:literal $name:ident $status:literal $title:literal $cause:literal $cure:literal)*) => {
        /// The codes by name.
        pub mod code {
            use super::Code;
            $(#[doc = $title] pub const $name: Code = Code($number);)*
        }

        /// Every code, in order.
        pub const CATALOGUE: &[Explanation] = &[
            $(Explanation { code: Code($number), title: $title, status: $status, cause: $cause, cure: $cure },)*
        ];
    };
}

catalogue! {
    1001 NOT_JSON 400 "Body is not JSON" "The request body is not valid JSON." "Send well-formed JSON. The detail names the line and column of the mistake."
    1002 BAD_REQUEST 400 "Malformed request" "The path, the query or a header cannot be parsed." "Correct the part that the detail names."
    1003 INVALID_FIELDS 422 "Some fields are not valid" "One or more fields are missing, unknown, of the wrong type or out of range." "Correct every field listed in `errors`; each has a JSON pointer."
    1004 TOO_LARGE 413 "Too large" "The body, the content or the metadata exceeds the limit." "Send less, or raise MAX_CONTENT_BYTES (at most 3 MiB)."
    1005 MEDIA_TYPE 415 "Unsupported media type" "This call does not accept the body's content type." "Send `Content-Type: application/json`. A batch also accepts application/x-ndjson."
    1006 NOT_BUILT 422 "Known, but not supported by this version" "The field or value belongs to a later version of message-hub." "Leave it out. The hub refuses it so that it is never silently ignored."
    1007 NO_ROUTE 404 "No such path" "Nothing is served under this path." "See /docs for all calls."
    1008 METHOD 405 "Method not allowed" "The path exists, but not with this method." "See the `Allow` header, or /docs."
    1009 HEADER_TIMEOUT 408 "Request took too long to arrive" "The request's body did not arrive in time." "Send the whole request at once, and check the network."
    1010 INTERNAL 500 "Internal error" "There is a fault in message-hub." "Report it with the trace id. You can repeat the request with the same Idempotency-Key."
    1101 NO_TOKEN 401 "Token missing" "The call needs a bearer token." "Send `Authorization: Bearer TOKEN`, or set MESSAGE_HUB_TOKEN for the command line or an SDK. `message-hub token` makes one."
    1102 BAD_TOKEN 401 "Token not valid" "The token is malformed, unsigned, or signed with another key or algorithm." "Make a new one with the cluster's SECRET_KEY: `message-hub token`."
    1103 EXPIRED_TOKEN 401 "Token expired" "The token's `exp` has passed, or its `nbf` has not come yet." "Get a new token, and check the clocks."
    1104 SCOPE 403 "Scope missing" "The token lacks the scope that this call needs." "Get a token with the scope named in the detail."
    1105 FOREIGN_SERVICE 403 "Not your service" "A service may only send, register and read as itself." "Use the service's own token, or one with the scope named in the detail."
    1106 NO_PROVIDER_KEYS 503 "Keys of the identity provider are missing" "This node has not yet fetched the keys that check the token." "Try again after `Retry-After`, or use another node. If it persists, `message-hub doctor` says why the identity provider's key set cannot be fetched."
    1107 ACCESS_DENIED 403 "An access rule does not allow this" "The service or topic has a rule that lists neither this sender with this message type, nor this subscriber." "Ask an operator to change the rule. `message-hub access get NAME` shows it."
    1108 NO_ACCESS_RULE 404 "No access rule" "This name has no access rule, so everyone may send to it and subscribe to it." "`message-hub access list` shows all rules."
    1109 REVOKED_TOKEN 401 "Token revoked" "An operator has revoked this token, or the earlier tokens of its subject." "Get a new token. It needs an `iat` after the revocation."
    1110 NO_REVOCATION 404 "No such revocation" "No token with this id, or no subject of this name, is revoked." "`message-hub revocations list` shows all revocations."
    1201 NO_MESSAGE 404 "No such message" "No message has this id, or it has ended and was deleted: see `messages.retention` and `messages.retention_bytes`." "Check the id."
    1202 UNKNOWN_TARGET 404 "Target is not registered" "No service or topic of this name is registered." "Register the service or create the topic, correct the name, or send with `?allow_unregistered=true`."
    1203 MESSAGE_CONFLICT 409 "Message is in another state" "The message's state no longer allows this." "See the detail, and `message_status` if the problem has it. If that is `delivering`, try again when the attempt has ended."
    1204 KEY_REUSED 422 "Idempotency key used with another body" "The same key was sent before with other values, for another tenant, or with other bytes for a message that is deleted or erased since." "The first request was accepted; for a message of the same tenant, `message_id` names it. If this one is a repeat, do not change the key: that would do the work twice. Only different work, such as that of another tenant, needs a new key."
    1205 KEY_IN_PROGRESS 409 "The first request with this key is still running" "An earlier request with the same key has not ended." "Repeat the same request a little later."
    1206 BACKLOG_FULL 429 "Target's backlog is full" "Too many messages wait for this target, they are too large together, or they have waited too long. `bound` in the problem says which." "Try again after `Retry-After`. `/services/{name}/backlog` shows why the backlog does not drain; messages.backlog_limit, backlog_bytes, backlog_age, scheduled_limit and scheduled_bytes set the limits."
    1207 TYPE_REFUSED 422 "Target does not take this message type" "The target has registered the message types it accepts, and this is not one of them." "Correct the type, or register it with the target."
    1208 EXPIRED 409 "Message has expired" "The message's `expires_at` has passed, so it cannot be replayed." "Send a new message, or discard this one."
    1209 BATCH_REFUSED 422 "Batch refused" "The batch is atomic, and at least one of its messages was refused. Nothing was stored." "With `Retry-After`, a backlog is full: send the same batch again then. Otherwise, first correct the messages that have a problem in `results`."
    1210 RATE_LIMITED 429 "Messages come too fast" "The caller, or all callers of one target together, exceeded the cluster's rate limit." "Send again after `Retry-After`, and more slowly. The `RateLimit` headers say what is left; limits.caller_per_second and limits.target_per_second set the limits."
    1211 NO_JOB 404 "No such job" "No job has this number, or it ended so long ago that the hub has forgotten it." "`message-hub dead-letters jobs` lists the jobs that run, and the last ones that ended."
    1212 TOO_MANY_JOBS 429 "Too many jobs run" "The limit on jobs that run at the same time is reached." "Wait until one ends, or stop one: `message-hub dead-letters jobs` lists them."
    1213 DEFERRAL_PENDING 503 "Deferral is not stored yet" "A node still holds this attempt. It passes to the consumer a moment after the target has answered 202 with `Hub-Defer`." "Try again after `Retry-After`."
    1214 BRIDGE_REFUSED 0 "A bridge could not carry a message" "A route of a RabbitMQ bridge has moved a message to its error queue, has returned one to the hub, or has dropped a `reply_to` or a due time." "The overview has the last reason, and the bridge's log has those of each route. Correct the route or the publisher. Then move the messages back from the error queue, or replay the dead letters."
    1215 BATCH_INCOMPLETE 422 "Messages of a batch refused" "At least one message of the batch has a problem in `results`. Those with an `id` there are accepted." "Send only the messages with a problem again, once that is solved. With its Idempotency-Key, you can also repeat the whole batch. To have all or none accepted, send it with `?atomic=true`."
    1216 OUT_OF_ORDER 409 "Replay would be out of order" "A dead letter has an ordering key and is not strict, so it would arrive after newer messages of that key. Nothing was replayed." "Set `out_of_order` (`--out-of-order`) to `send` to replay it anyway, or to `skip` to replay only the others. A dry run counts such dead letters."
    1217 DEAD_LETTERS_FULL 429 "Dead letters have reached their limit" "All dead letters together have reached `messages.dead_letter_bytes`, and the service that the detail names has more than its share. Its messages still become dead letters, or it subscribes to this topic and its backlog is full. The hub deletes nothing to make room." "Try again after `Retry-After`. An operator must repair the service and replay its dead letters, discard them, or raise the limit."
    1301 NO_SERVICE 404 "No such service" "No service of this name is registered." "Check the name. `message-hub services list` shows all services."
    1302 NO_INSTANCE 404 "No such instance" "The service has no instance with this id." "Register it again."
    1303 REVISION 412 "Changed meanwhile" "`If-Match` names an older revision than the current one, or `If-None-Match: *` asks for a new service and there is one." "Read it again, and repeat the change on the current revision."
    1304 URL_REFUSED 422 "Address not allowed" "The URL leads to an address that message-hub never calls, or that ALLOWED_TARGETS does not include." "Register an address that the hub may call, or add its network to ALLOWED_TARGETS. Services on the hub's own machine need `ALLOWED_TARGETS=127.0.0.0/8`."
    1305 REGISTRY_FULL 429 "Registry is full" "The limit on services or instances is reached." "Deregister what is no longer used."
    1306 BACKLOG_LEFT 409 "Messages still wait" "You asked to remove the service once its backlog is empty, and it was not empty in time." "Ask again later, or remove the service without `drain`: its messages then wait until it registers again."
    1307 HEARTBEAT_UNKNOWN 404 "Instance is not registered" "The cluster does not know the instance that sent this heartbeat. It was never registered, or it was removed after being critical for too long." "Register it again, then go on with heartbeats."
    1308 HEARTBEAT_NOT_EXPECTED 409 "Instance is not checked by heartbeats" "The service has a health check of another kind." "Register the service with a health check of kind `ttl`, or send no heartbeats."
    1309 TOO_MANY_SECRETS 429 "Secret was changed too often" "Old secrets stay valid for a day, and at most five are valid at a time." "Try again after `Retry-After`, when the oldest has ended."
    1310 WRONG_MODE 409 "Service has another delivery mode" "The call needs a service with another `delivery.mode`. Topics and services share one set of names." "To receive messages, register the service with the mode `pull`. For a topic, choose a name that no service has."
    1311 NO_TOPIC 404 "No such topic" "No topic has this name." "Check the name. `message-hub topics list` shows all topics, and `message-hub topics create` creates one."
    1312 NO_SUBSCRIPTION 404 "No such subscription" "The service has no subscription to this topic." "Check the names. `message-hub topics get` shows the subscriptions of a topic."
    1313 TOO_MANY_SUBSCRIBERS 409 "Topic has too many subscribers" "A topic has at most 100 subscribers." "Remove a subscription, or publish to a second topic."
    1314 SECRET_MISMATCH 409 "Service has another signing secret" "A registration sets `signing_secret` only for a new service. This one is not among the valid secrets of the existing service." "Use the current secret. To change it, run `message-hub services secret rotate NAME --secret-file FILE` first."
    1315 NAME_IN_USE 409 "Work still depends on this name" "Removing this service or topic would leave sagas or publications unfinished. Or a new topic would get what waits for a service of the same name, or the reverse." "Let that work end, or cancel it; `message-hub services backlog NAME` shows it. To remove the name or create the topic anyway, add `force=true`, or `--force` on the command line."
    1316 OTHER_OWNER 409 "Another owner has set this" "A manifest would change what carries the label of another manifest. Or a service would end a subscription, or delete, enable or disable a schedule, against a manifest or an operator." "Ask that owner to change it; `owners` and `label` show who that is. To move something from one manifest to another, run `apply` with `--take-over`."
    1401 NO_LEADER 503 "No leader" "The cluster has no leader at the moment: an election is running, or a majority of nodes is down." "Try again after `Retry-After`. If it persists, start the missing nodes."
    1402 UNKNOWN_OUTCOME 504 "Outcome unknown" "The deadline passed after the write was sent, so it may or may not have been done." "Ask again with the same Idempotency-Key, or look the message up by its id."
    1403 OVERLOADED 503 "Node is too busy" "Too many requests wait in this node." "Try again after `Retry-After`."
    1404 DRAINING 503 "Node is draining" "This node is about to stop." "Use another node."
    1405 DISK_LOW 503 "Disk space is low" "Free disk space is below messages.min_free_disk (256 MiB) or messages.min_free_percent (5 %), so the node takes no new messages." "Free some disk space, or lower the limit. The node recovers by itself."
    1406 STORE_UNAVAILABLE 503 "Message store is not reachable" "The store did not answer." "Try again after `Retry-After`, and see the node's log."
    1407 NODE_BEHIND 503 "Node is behind" "This node did not catch up in time for a fresh read." "Try again, use another node, or read with `?consistency=stale`."
    1408 NO_NODE 404 "No such node" "The cluster has no node with this id." "`message-hub cluster status` shows all nodes."
    1409 UNSAFE 409 "Not safe now" "The change would cost the cluster its majority, or let a restored cluster call services before it is resumed." "Do first what the detail says: bring other nodes back, or run `message-hub cluster resume`."
    1410 NOT_READY 503 "Node is not ready" "A check of this node fails, so it should get no traffic." "See the detail, or `/readyz?verbose`. Use another node meanwhile."
    1411 NO_GROUP 404 "No such group" "The group `messages` exists only where the nodes keep the messages themselves. Here, a database keeps them." "Leave the group out: only `control` has a leader here."
    1412 OLD_NODES 409 "Some nodes run an older version" "A node still runs a version that could not read what the cluster writes once the upgrade is finished." "Upgrade or remove the nodes that the detail names. `message-hub cluster upgrade` shows them."
    1501 BREAKER_EPOCH 412 "Breaker changed meanwhile" "The breaker has opened, closed or been changed since you read it." "Read it again, and repeat the change on its current state."
    1502 BREAKER_REASON 422 "Reason is missing" "An operator's mode overrides what the nodes see, so the next person needs to know why it was set." "Send a `reason` of 1 to 200 bytes."
    1503 BREAKER_CONFIG 422 "Breaker settings out of range" "One or more settings of the circuit breaker are out of range." "Correct every setting listed in `errors`."
    1601 NO_TRANSACTION 404 "No such transaction" "This cluster never issued this id." "Check the id, and that the node belongs to the cluster that issued it. A participant should park such a branch and raise an alarm."
    1602 TRANSACTION_GONE 410 "Transaction is forgotten" "The transaction has ended, and the archive no longer holds it (it does for at least 7 days)." "The hub can no longer tell the outcome: settle by hand what still waits for it."
    1603 FOREIGN_TRANSACTION 403 "Not your transaction" "Only the caller that began a transaction may control it. A service may join it as itself, and read its own part." "Use the token that began it, or one with cluster:admin."
    1604 TRANSACTION_NOT_ACTIVE 409 "Transaction is closed" "Its participants have already been asked to vote, or it has ended. Nothing can join, and its time cannot be extended." "Begin a new one. `transaction_status` in the problem shows the state of this one."
    1605 TRANSACTION_VERSION 412 "Transaction changed meanwhile" "`If-Match` names an older version than the current one: a participant or a message has joined." "Read it again, and repeat the call with its current version."
    1606 BRANCH_TAKEN 409 "Branch already exists" "Another participant has this branch id, or you named the same service twice without an id." "Give each participant an `id` of its own."
    1607 UNKNOWN_PARTICIPANT 422 "Participant is not registered" "Only registered services can take part in a transaction." "Register the service first, or correct the name."
    1608 NO_BRANCH 404 "No such branch" "The transaction has no branch with this id." "`GET /transactions/{id}` shows all its branches."
    1609 BRANCH_NOT_OPEN 409 "Branch does not wait to be settled" "You can settle a branch by hand only after it was told the decision, and before it has confirmed it." "There is nothing to settle: the branch is done, or there is no decision yet."
    1610 TOO_MANY_TRANSACTIONS 429 "Too many open transactions" "The limit on open transactions is reached." "Try again after `Retry-After`. `message-hub transactions list` shows the open ones."
    1611 BRANCHES_OPEN 409 "Service takes part in open transactions" "You asked to remove a service that takes part in transactions that have not ended." "Wait for them to end. With `force=true` you can remove it now: its branches stay stuck until it is back or you resolve them by hand."
    1612 ROLLED_BACK 409 "Transaction was rolled back" "A participant voted no or could not be reached, the time ran out, or a caller rolled it back. This is final." "See `votes` and the detail, and begin a new one. If a participant's circuit breaker is open, repair the participant, then run `message-hub breakers reset NAME`."
    1613 COMMITTED 409 "Transaction was committed" "You asked to roll back a transaction that is already committed. This is final." "Undo its effects with a new transaction."

    1701 NO_SAGA 404 "No such saga" "No saga has this id or key, it is not yours to see, or it ended more than 7 days ago." "Check the id, or the key and its sender. Use the token that started the saga, or one with cluster:admin."
    1702 SAGA_CONFLICT 409 "Saga is in another state" "You can abort a saga only until its pivot is tried, expire its wait only while it waits, and retry or resolve it only while it is stuck." "`message-hub sagas get ID` shows its state. To give up a pivot that was tried, cancel its message, and resolve the saga if it is then stuck."
    1703 TOO_MANY_SAGAS 429 "Too many open sagas" "The open sagas have reached sagas.max_open or sagas.max_open_bytes, or too many ended ones wait for the archive." "Try again after `Retry-After`, or raise the setting. `message-hub sagas list` shows the open ones."
    1704 SAGA_KEY_HELD 409 "Another saga has this key" "A key starts another saga only after its last one was compensated. That saga is open, or has completed within the last 7 days." "`saga_id` names that saga. If `saga_compensating` is true, try again after `Retry-After`."
    1705 SIGNAL_LATE 409 "Signal is too late" "The saga had begun to compensate before the signal came: its wait timed out, it was aborted, or a step failed or was rejected. The saga shows the late signal." "If the signal reports work that was done, such as a payment, make sure that it is undone."
    1706 SIGNAL_CONFLICT 409 "Step has another signal" "The first signal of a step wins, and it had another value or reason." "`message-hub sagas get ID` shows that signal."
    1708 SAGA_RETRY_UNCONFIRMED 409 "Retry needs a confirmation" "A restore has stopped the saga, and the part that was lost may have compensated a step. A retry could then complete the saga without that step." "Ask the participants. If none has undone its step, retry with `--nothing-undone`, or with `nothing_undone` in the body. Otherwise, abort the saga, or resolve its pivot as failed."

    1801 NO_SCHEDULE 404 "No such schedule" "No schedule has this name, or it is not yours to see." "Check the name. `message-hub schedules list` shows the schedules."
    1802 TOO_MANY_SCHEDULES 409 "Too many schedules" "A cluster has at most 1,000 schedules." "Delete one. For a timer per user or order, send a message with `deliver_at`."
    2001 CONFIG 0 "Configuration is not valid" "One or more settings are unknown or wrong." "Correct each listed setting. `message-hub config default` explains all of them."
    2002 NO_KEY 0 "No key for tokens" "`serve` needs a SECRET_KEY of at least 32 bytes, or the keys of an identity provider (JWKS_FILE, JWKS_URL), and has neither." "Make a key with `openssl rand -base64 48`, and set it as SECRET_KEY or SECRET_KEY_FILE. If you use an identity provider, check that it answers."
    2003 PORT_IN_USE 0 "Port in use" "Another process listens on this address." "Stop that process, or choose another port."
    2004 OTHER_CLUSTER 0 "Data folder of another cluster" "The data folder belongs to a different cluster than the node was told to join." "Use the right folder or an empty one, or correct the addresses of --join."
    2005 IDENTITY_TAKEN 0 "Two nodes with one identity" "Another process uses this data folder, or a copy of it has joined from another address." "If the other process is the node itself, stop it first. If it runs on a copy, stop that: never copy a data folder to make a node, but start with an empty one."
    2006 DAMAGED 0 "Data is damaged" "The log or the database is shorter than what was already synced, or a checksum does not match." "On a lone node, run `message-hub cluster recover --accept-loss`: it repairs the data, and gives up what cannot be read. In a cluster, start the node with `serve --rejoin`: it joins as a new node, and sets the folder aside."
    2007 DISK_FULL 0 "Disk is full" "The node cannot write to the data folder." "Free some disk space and start again. Nothing accepted is lost."
    2008 CLUSTER_KEY 0 "Cluster key differs" "Another node uses a different CLUSTER_KEY." "Give all nodes the same CLUSTER_KEY. By default it is derived from SECRET_KEY."
    2009 NOT_REACHABLE 0 "No peer reachable" "None of the nodes to join answered." "Start the first node, and check the addresses and the network."
    2010 PLAIN_PEERS 0 "Peers outside loopback are not encrypted" "Traffic between nodes is not encrypted, and one of the addresses is not on loopback." "Set `raft.tls.mode` to `require`; `message-hub certs` makes the certificates. On a private network, you can pass `--plain-peers` instead."
    2011 CLOCK 0 "Clock is off" "This machine's clock differs by more than 5 s from the cluster's, or from PostgreSQL's if the node has reached no other." "Correct the clock, for example with NTP. Until then the cluster ignores this node's clock, and a node that has reached no other refuses writes. With a date before 2025, or one that its peers contradict, the node founds no cluster."
    2012 NEWER_DATA 0 "Data of a newer version" "The log or a snapshot holds entries that this version does not know." "Run the version named in the message, or a newer one."
    2013 IO 0 "I/O error" "The system could not open, read or write something, usually in the data folder: the path is not a folder, a permission is missing, too many files are open, or the disk has failed. After a failed sync, a node trusts nothing that follows, and stops." "Correct the path, the permission or the limit that the detail names. If the disk has failed, repair or replace it. Then start again. If the data is damaged, use `serve --rejoin`."
    2014 ABORTED 0 "Ended before it was drained" "A second signal or the drain limit ended the node while deliveries or requests were running." "Nothing accepted is lost, and what was running is tried again. To give the node more time, raise node.drain_limit."
    2015 NOT_WRITABLE 0 "Data folder not writable" "This user may not write to the data folder, or its file system is mounted read-only." "Give the folder to the user that runs the node, or name another one with --data."
    2016 OTHERS_ANSWER 0 "Other voters answer" "`cluster recover` makes a cluster of one, but another voter of the old cluster is running." "If a majority runs, start this node as it is: nothing is lost. Otherwise stop the other nodes first, and recover only one."
    2017 DATABASE_LOGIN 0 "Database refuses the login" "The user, password or database name in DATABASE_URL is wrong, or the server's pg_hba.conf does not admit this machine." "Correct DATABASE_URL until `psql` can connect with it."
    2018 DATABASE_OLD 0 "Database server is too old" "The PostgreSQL server is older than version 13." "Upgrade it, preferably to version 15 or newer."
    2019 DATABASE_NEWER 0 "Database of a newer version" "A newer message-hub has migrated the database." "Run the version named in the message, or a newer one."
    2020 DATABASE_FOREIGN 0 "Database holds other tables" "The tables in the database differ from those that this version makes." "Give the hub a database of its own, or undo the changes that were made by hand. `message-hub store import` takes the unfinished messages of another hub's database."
    2021 DATABASE_RIGHTS 0 "A right is missing in the database" "The user in DATABASE_URL lacks a right that the hub needs." "Grant the user CREATE on the schema and the ownership of the hub's tables, or run `message-hub migrate` as the owner first."
    2022 OTHER_STORE 0 "Another kind of message store" "The data folder or the cluster uses a different kind of message store than this node is configured for." "Give every node of a cluster the same DATABASE_URL, or none. To move from a data folder to a database, use `message-hub store copy --from embedded --to postgres`."
    2023 DATABASE_SILENT 0 "Database does not answer" "Nothing answers at the address in DATABASE_URL, or the server cannot work at the moment." "If the server or a pooler has returned an error, remove its cause. If its certificate has an unknown issuer, set `sslrootcert` in DATABASE_URL. Otherwise, check that the server runs, the address and the network. A running node waits for it."
    2024 BROKER_LOGIN 0 "Broker refuses the login" "The user, password or virtual host in RABBITMQ_URL is wrong, or the user has no access to the virtual host." "Correct RABBITMQ_URL. `rabbitmqctl list_permissions` shows the rights of each user."
    2025 BROKER_RIGHTS 0 "A right is missing at the broker" "The user in RABBITMQ_URL may not create, write to or read from the hub's queues." "Grant configure and read on the queues of QUEUE_PREFIX, and write on `amq.default`: `rabbitmqctl set_permissions -p VHOST USER '^message-hub\\..*' '^amq\\.default$' '^message-hub\\..*'`."
    2026 BROKER_QUEUE 0 "Queue has other arguments" "A queue of this name exists, but another program or an earlier version made it with other arguments." "Delete the queue: the hub publishes its messages again. Or choose another QUEUE_PREFIX."
    2027 BROKER_SILENT 0 "Broker does not answer" "Nothing answers at the address in RABBITMQ_URL, or the broker has failed." "Check that the broker runs and responds, and check the address and the network. For a cluster of brokers, use one address that leads to any live node. The hub delivers from PostgreSQL meanwhile."
    2028 COPY_SOURCE 0 "Messages cannot be copied from this folder" "The folder may not hold everything that was accepted, or its messages have been copied before." "Do what the detail says. In a cluster, remove the other nodes with `message-hub cluster remove` while all run: the last one then holds everything."
    2029 COPY_TARGET 0 "Database cannot take in the copy" "The database holds messages that did not come from this copy, or running nodes use it." "Name an empty database, and stop the nodes that use it. `store copy --start-over` deletes what an unfinished copy left there."
    2030 COPY_UNFINISHED 0 "Copy into the database is not finished" "`message-hub store copy` has begun to move messages into the database, but has not finished." "Run the same `store copy` again: it continues where it stopped."
    2031 COPY_INTERRUPTED 0 "Copy was interrupted" "The database or the connection to it failed during the copy." "Correct what the detail names, and run the same `store copy` again: it continues where it stopped. Either the data folder is unchanged, or the copy is complete."
    2032 REMOVED 0 "Cluster goes on without this node" "The node was removed from its cluster, or the cluster was recovered from another node's data." "If you removed it on purpose, leave it stopped. Otherwise start it with `serve --rejoin`: it joins as a new node and sets the old data aside. What only this node had stays in its folder."
    2033 CONTRADICTED 0 "Cluster contradicts this node's data" "The leader has different entries where this node has committed ones: most nodes were emptied, or restored from older copies." "Keep this folder, since it may hold the newest data. Stop all nodes. `message-hub cluster recover` shows what each folder holds, and makes a cluster from the best one."
    2034 DATABASE_ENCODING 0 "Database cannot hold every character" "The database's encoding is not UTF8, so it cannot store messages in every script." "Create a new database with `createdb --encoding=UTF8 --template=template0 NAME`, and name it in DATABASE_URL. `pg_dump` moves the old data."
    2035 BROKER_LIMIT 0 "A limit of the broker is reached" "The virtual host or the user in RABBITMQ_URL may not have more queues or connections. The hub delivers from PostgreSQL where a queue is missing." "Raise the limit that the detail names with `rabbitmqctl set_vhost_limits` or `set_user_limits`. Each service needs two queues, each node two connections."
    2036 DATABASE_REPLACED 0 "Not the database of this node's messages" "DATABASE_URL now leads to another database, or the database was emptied." "Correct DATABASE_URL, or restore the database. To continue without the old messages, set `postgres.accept_database` to the id that the detail names."
    2037 DATABASE_POOLER 0 "Pooler does not support prepared statements" "DATABASE_URL leads to a connection pooler in transaction mode that loses the prepared statements of its clients." "Use PgBouncer 1.21 or newer with `max_prepared_statements = 200`, or set `pool_mode = session`."
    2039 CLUSTER_REPLACED 0 "Another cluster has taken over the database" "A cluster was restored from this database or resumed on it, or a node with an empty folder has taken the place of a single one. The nodes of the old cluster may no longer use it." "Start the node with `serve --rejoin`, and with a node of the new cluster in --join: it joins as a new node, and sets the old data aside. If a single node had taken over and is gone, too, start this one with an empty folder."
    2040 NO_RESTORE_FROM_DATABASE 0 "Cannot restore from the database" "The database has no complete copy of the control state, the key is not the one that the copy was encrypted with, the server is a standby, or the old cluster still runs." "Do what the detail says, and repeat the restore. Start no node on this database meanwhile."
    2041 BACKUP_UNUSABLE 0 "Backup cannot be used" "The file is compressed or encrypted, is not a backup, is damaged or incomplete, or comes from a newer version." "Decompress or decrypt it. Otherwise, use another backup, or the version of message-hub that made this one. `backup verify` checks a file."
    2042 FOLDER_NOT_EMPTY 0 "Data folder is not empty" "A backup can only be restored into an empty folder, so that it never mixes with other data." "Name an empty or new folder with --data."
    2043 FOREIGN_CONTROL_STATE 0 "Database belongs to another cluster" "A node with an empty folder, or one that has lost its control state, would found a new cluster, but its database has the control state of another one. The new cluster would lack its services, access rules and revocations." "If that cluster still has its nodes, join it with --join. If they are lost, bring it back with `message-hub backup restore --from-database`. To give up its state, set `postgres.accept_database` to the id that the detail names."
    3001 USAGE 0 "Wrong use" "The command line is not valid." "See `message-hub help`."
    3002 UNREACHABLE 0 "No node reachable" "None of the URLs answered." "Check --url or MESSAGE_HUB_URL. If your nodes use certificates of your own authority, name it with --ca-file."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_error_has_another_code_than_a_full_disk() {
        let coded = |kind: io::ErrorKind| Code::of_io(&kind.into());
        assert_eq!(coded(io::ErrorKind::PermissionDenied), code::NOT_WRITABLE);
        assert_eq!(coded(io::ErrorKind::ReadOnlyFilesystem), code::NOT_WRITABLE);
        assert_eq!(coded(io::ErrorKind::StorageFull), code::DISK_FULL);
        assert_eq!(coded(io::ErrorKind::QuotaExceeded), code::DISK_FULL);
        assert_eq!(coded(io::ErrorKind::InvalidData), code::IO);
    }

    #[test]
    fn codes_rise_and_are_unique() {
        assert!(CATALOGUE.windows(2).all(|pair| pair[0].code < pair[1].code));
    }
}
