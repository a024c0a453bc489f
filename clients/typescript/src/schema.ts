/** The bodies of the REST API. Generated from api/openapi.json: do not edit. */

export type Schemas = components["schemas"];

export type paths = Record<string, never>;
export type webhooks = Record<string, never>;
export interface components {
  schemas: {
    /** @description A message that was accepted. */
    AcceptedView: {
      /**
       * Format: date-time
       * @description When it was accepted.
       */
      created_at: string;
      /** @description True for a repeat whose message has ended and is deleted. How it ended is unknown, and `status` is that of the first response. */
      deleted?: boolean;
      /** @description After a `wait`: why the last attempt failed. */
      error_message?: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description True when an earlier request with the same key had sent it. */
      replayed?: boolean;
      /** @description Its state: `pending` or `held` for a new message, and the present one after a `wait` and for a repeat, unless it is `deleted`. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
      /** @description After a `wait`: what the target said when the last attempt failed. Needs the scope `messages:read`. */
      target_reason?: string | null;
      waiting_for?: components["schemas"]["WaitingFor"] | null;
    };
    /**
     * @description What a rule does with a call that it does not allow: `enforce` refuses it, and `report` only counts it.
     * @enum {string}
     */
    AccessMode: "enforce" | "report";
    /**
     * @description Who may send to a service or a topic, and who may subscribe to a topic. In all patterns, `*` stands for any characters.
     * @example {
     *       "mode": "report",
     *       "senders": [
     *         {
     *           "message_types": [
     *             "payment.*"
     *           ],
     *           "service": "shop"
     *         }
     *       ]
     *     }
     */
    AccessRule: {
      /**
       * @description Names the manifest that manages it. If left out, an existing rule keeps its label.
       * @default null
       */
      label?: string | null;
      /** @description What happens to the others; default `enforce`. */
      mode?: string & (components["schemas"]["AccessMode"] | unknown);
      /**
       * @description A message must match one of these. If left out, everyone may send.
       * @default null
       */
      senders?: components["schemas"]["AllowedSender"][];
      /**
       * @description Patterns of the services that may subscribe to the topic. If left out, all may.
       * @default null
       */
      subscribers?: string[];
    };
    /** @description A rule, and who has set it. */
    AccessRuleItem: {
      /** @description The service or the topic. */
      name: string;
      /** @description By owner: the values that another owner overrides. */
      overridden?: {
        [key: string]: unknown;
      };
      /** @description Who has set each field: `manifest` or `operator`. Absent until the upgrade to 0.7 is finished. */
      owners?: {
        [key: string]: string;
      } | null;
      /** @description Its rule. */
      rule: components["schemas"]["AccessRule"];
      /** @description One sentence for each part of a patch that has no effect. */
      warnings?: string[];
    };
    /** @description A page of access rules, sorted by name. */
    AccessRulePage: {
      /** @description The rules. */
      items: components["schemas"]["AccessRuleItem"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /**
     * @description Some fields of an access rule. In a patch, `null` gives a field back.
     * @example {
     *       "senders": [
     *         {
     *           "service": "shop"
     *         }
     *       ]
     *     }
     */
    AccessRulePatch: {
      /** @description What happens to the others. */
      mode?: (string | null) & (components["schemas"]["AccessMode"] | unknown);
      /**
       * @description A message must match one of these.
       * @default null
       */
      senders?: components["schemas"]["AllowedSender"][] | null;
      /**
       * @description Patterns of the services that may subscribe to the topic.
       * @default null
       */
      subscribers?: string[] | null;
    };
    /**
     * @description Several messages whose work is done.
     * @example {
     *       "attempts": [
     *         1
     *       ],
     *       "ids": [
     *         "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10"
     *       ]
     *     }
     */
    AckBatchInput: {
      /** @description The `attempt` of each, in the same order. */
      attempts?: number[] | null;
      /** @description Their ids. */
      ids: string[];
    };
    /** @description What became of one ack, nack or release among several: the message after it, or its problem. */
    AckBatchItem: components["schemas"]["LeaseView"] | components["schemas"]["Problem"];
    /** @description The result of a batch of acks. */
    AckBatchView: {
      /** @description One result for each id, in the order of the request. */
      results: components["schemas"]["AckBatchItem"][];
    };
    /**
     * @description The result of the work on a message.
     * @example {
     *       "attempt": 1,
     *       "reply": {
     *         "pages": 12
     *       }
     *     }
     */
    AckInput: {
      /**
       * Format: int32
       * @description The `attempt` of the message as you received it. If a later attempt holds the message, its ordering key waits for that one.
       */
      attempt?: number | null;
      /** @description Any JSON of at most 64 KiB, for a sender that waits or has set `keep_reply`. */
      reply?: unknown;
      /** @description The work has a result that cannot be sent. The sender gets a reply without `body`, and `reply` may say why. */
      reply_dropped?: boolean;
    };
    /** @description Senders, and what they may send. */
    AllowedSender: {
      /** @description Patterns of message types; all if left out. `hub.transaction` allows enlisting the target in a transaction. */
      message_types?: string[];
      /** @description A pattern of service names. */
      service: string;
    };
    /**
     * @description Messages that join a transaction.
     * @example {
     *       "messages": [
     *         {
     *           "content": {
     *             "text": "hello"
     *           },
     *           "message_type": "greeting",
     *           "target_service": "demo"
     *         }
     *       ]
     *     }
     */
    AttachInput: {
      /** @description As for `POST /messages`; at most 1,000 belong to one transaction. The whole request has at most 4 MiB. */
      messages: components["schemas"]["MessageInput"][];
    };
    /** @description Messages that joined a transaction. */
    AttachedView: {
      /**
       * Format: uuid
       * @description The transaction.
       */
      id: string;
      /** @description The messages, in the order of the request. */
      messages: components["schemas"]["AcceptedView"][];
      /**
       * Format: int64
       * @description Its version now.
       */
      version: number;
    };
    /**
     * @description How an attempt to deliver ended.
     * @enum {string}
     */
    AttemptOutcome: "delivered" | "failed" | "rejected" | "not_sent" | "no_answer" | "hub_fault";
    /** @description One attempt to deliver. */
    AttemptView: {
      /**
       * Format: int32
       * @description How long it took, in milliseconds.
       */
      duration_ms: number;
      /** @description The class of transport error, if it did not; `retry_after` if the next attempt waits because the target asked for it; `snoozed` if that wait uses no retry; `reply_cut` if the reply was too long, incomplete or not text. */
      error_class: (string | null) & (components["schemas"]["ErrorClass"] | unknown);
      /**
       * Format: int32
       * @description The HTTP status, if the target answered.
       */
      http_status: number | null;
      /** @description The instance it went to. */
      instance: string | null;
      /**
       * Format: int64
       * @description The node that made it; 0 for a consumer that has pulled or deferred the message.
       */
      node: number;
      /**
       * Format: int32
       * @description Counted from 1.
       */
      number: number;
      /** @description `delivered`, `failed`, `rejected`, `not_sent`, `no_answer` or `hub_fault`. */
      outcome: string & (components["schemas"]["AttemptOutcome"] | unknown);
      /** @description First KiB of the answer's body, or all of a reply. */
      response: string | null;
      /**
       * Format: date-time
       * @description When it started.
       */
      started_at: string;
    };
    /** @description Operator actions, newest first. */
    AuditPage: {
      /** @description The actions. */
      items: components["schemas"]["AuditView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /** @description One action by an operator. */
    AuditView: {
      /**
       * @description The action.
       * @example breaker.force_open
       */
      action: string;
      /** @description Who: the subject of the token. For a named issuer: `ISSUER#SUB`, and the person's address or name. */
      actor: string;
      /** @description The part of `actor` that never changes: the subject, or `ISSUER#SUB`. */
      actor_id?: string;
      /** @description The address or name in `actor`, if it has one. */
      actor_name?: string | null;
      /**
       * Format: date-time
       * @description When it happened.
       */
      at: string;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description Why, in the operator's words. For `access.rule`, `erasure.end`, `job.start` and `job.end`: the rule, the filter or the counts. */
      reason?: string | null;
      /**
       * @description The affected service, message or node.
       * @example inventory
       */
      target: string;
    };
    /** @description What a backfill would do now. */
    BackfillPreview: {
      /** @description True for a new subscription: in each ordering key, these arrive before new publications. An existing one gets them at the end of each key. */
      in_order: boolean;
      /** @description True if it would start nothing, because the last backfill reaches as far back. */
      is_repeat: boolean;
      /**
       * Format: int64
       * @description How many publications it would copy, counted up to 10,000.
       */
      matched: number;
      /** @description Whether there may be more than were counted. */
      more: boolean;
      /**
       * Format: int64
       * @description How many others it would skip, because they have expired or are erased.
       */
      skipped: number;
    };
    /** @description The job that gives a subscriber earlier publications. */
    BackfillView: {
      /**
       * Format: int64
       * @description How many it has copied.
       */
      done: number;
      /**
       * Format: int64
       * @description How many were gone before their turn: retention has overtaken the job, or a changed filter or rule excludes them.
       */
      failed: number;
      /** @description Whether the copies of new publications with an ordering key still wait for it. */
      holds_new_copies: boolean;
      /**
       * Format: int64
       * @description Its number among the jobs on messages.
       */
      job: number;
      /**
       * Format: int64
       * @description How many publications the subscriber lacked; null until they are counted.
       */
      matched: number | null;
      /**
       * Format: date-time
       * @description It takes the publications that were accepted at this time or later.
       */
      since: string;
      /**
       * Format: int64
       * @description How many had expired, or were erased.
       */
      skipped: number;
      /** @description `running`, `waiting` for room in the subscriber's backlog, `stopping`, `stopped` or `finished`. */
      status: string;
    };
    /**
     * @description The limit of a backlog.
     * @enum {string}
     */
    BacklogBound: "count" | "bytes" | "age" | "scheduled";
    /** @description The backlog of a service, from counters. */
    BacklogView: {
      /**
       * Format: int64
       * @description Messages accepted since the store was created.
       */
      accepted_total: number;
      /**
       * Format: int64
       * @description Bytes of their contents and metadata.
       */
      bytes: number;
      /**
       * Format: int64
       * @description Current number of dead letters.
       */
      dead_letters: number;
      /**
       * Format: int64
       * @description Messages delivered since the store was created.
       */
      delivered_total: number;
      /**
       * Format: int64
       * @description Open messages: waiting, retrying or being delivered.
       */
      depth: number;
      /**
       * Format: int64
       * @description Open messages that workers have, or could take now. While the service is paused, only those that they have.
       */
      due?: number;
      /**
       * Format: int64
       * @description Open messages that are being delivered.
       */
      in_flight: number;
      /**
       * Format: date-time
       * @description When the oldest open message was accepted.
       */
      oldest?: string | null;
      /**
       * Format: double
       * @description Age of the oldest open message, in seconds; 0 if there is none.
       */
      oldest_age_s: number;
      /** @description Open sagas that may still send it an action or a compensation. */
      open_sagas?: number;
      /**
       * Format: int64
       * @description Open messages that their senders have scheduled for later.
       */
      scheduled?: number;
      /** @description The schedules that send to it. */
      schedules?: string[];
      /** @description The service. */
      service: string;
    };
    /**
     * @description Several messages to send.
     * @example {
     *       "messages": [
     *         {
     *           "content": {
     *             "text": "hello"
     *           },
     *           "message_type": "greeting",
     *           "target_service": "demo"
     *         }
     *       ]
     *     }
     */
    BatchInput: {
      /** @description One for each message, in the same order. With them, the answer is 200 even if messages are refused, unless the batch is atomic. */
      contexts?: components["schemas"]["MessageContext"][] | null;
      /** @description The messages; by default at most 1,000 and 16 MiB. */
      messages: components["schemas"]["MessageInput"][];
    };
    /** @description The result for one message of a batch: accepted, or its problem. */
    BatchItem: components["schemas"]["AcceptedView"] | components["schemas"]["Problem"];
    /** @description The result of a batch. */
    BatchView: {
      /** @description One result for each message, in the order of the request. */
      results: components["schemas"]["BatchItem"][];
    };
    /** @description The fields of `DecidedView` or `BegunView`. The HTTP status says which. */
    BeginTransactionResult: {
      /**
       * Format: int64
       * @description The term of its last change.
       */
      epoch?: number;
      /**
       * Format: date-time
       * @description When it times out and is rolled back; null once it is decided.
       */
      expires_at?: string | null;
      /**
       * Format: uuid
       * @description The transaction.
       */
      id: string;
      /** @description True if it is committed, but the database has lost one of its messages in a failover. */
      message_lost?: boolean;
      /** @description Messages that are delivered only if it commits. */
      messages?: string[];
      /** @description Participants that did not follow the decision: settle the part of each by hand, then resolve it. */
      not_followed?: components["schemas"]["SplitView"][];
      /** @description `committed` or `aborted`, which is final. */
      outcome?: string & (components["schemas"]["TransactionOutcome"] | unknown);
      /** @description Whether participants and messages have followed the decision. */
      phase2?: string & (components["schemas"]["Phase2"] | unknown);
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
      /**
       * Format: int64
       * @description Rises when participants or messages join; also sent as `ETag`.
       */
      version?: number;
    };
    /** @description A transaction that was begun. */
    BegunView: {
      /**
       * Format: int64
       * @description The term of its last change.
       */
      epoch: number;
      /**
       * Format: date-time
       * @description When it times out and is rolled back; null once it is decided.
       */
      expires_at: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description Messages that are delivered only if it commits. */
      messages?: string[];
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
      /**
       * Format: int64
       * @description Rises when participants or messages join; also sent as `ETag`.
       */
      version: number;
    };
    /** @description The blocked ordering keys of a service. */
    BlockedKeyList: {
      /** @description At most 100, the longest blocked first. */
      items: components["schemas"]["BlockedKeyView"][];
      /** @description Whether more keys are blocked. */
      more: boolean;
    };
    /** @description An ordering key that makes no progress. */
    BlockedKeyView: {
      /** @description A command that lets the key go on, or shows why its head fails. */
      action: string;
      /**
       * Format: int32
       * @description The number of the head's last attempt, unless it is a dead letter.
       */
      attempt?: number | null;
      /** @description `dead_letter`, `lease`, `retry`, or `late_ack`: the head is delivered, but a consumer may still work on it. */
      cause: string;
      /**
       * Format: uuid
       * @description The message that blocks it.
       */
      head: string;
      /** @description The key. */
      ordering_key: string;
      /**
       * Format: date-time
       * @description Since when the key is blocked.
       */
      since: string;
      /**
       * Format: date-time
       * @description When the lease ends, the retry is due, or the dead letter expires.
       */
      until?: string | null;
      /**
       * Format: int64
       * @description How many messages wait behind the head. Counting stops at 10,000.
       */
      waiting: number;
    };
    /**
     * @description What the body of a pushed message holds.
     * @enum {string}
     */
    BodyFormat: "envelope" | "content";
    /**
     * @description Whether a participant has followed the decision.
     * @enum {string}
     */
    BranchState: "open" | "done" | "stuck" | "heuristic" | "resolved";
    /** @description A participant's branch. */
    BranchView: {
      /** @description Unique within the transaction. */
      id: string;
      /** @description Metadata for it alone, as sent. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description Why it voted no, is stuck, or ended against the decision. */
      note?: string | null;
      /** @description Overrides the path that the service registered. */
      path?: string | null;
      /** @description Whether it only reads. It then gets no further calls after its vote. */
      read_only: boolean;
      /** @description The operator who resolved it. */
      resolved_by?: string | null;
      /** @description The service. */
      service: string;
      /** @description Whether it has followed the decision: `open`, `done`, `stuck` (its answers make no sense; the hub keeps calling it, slowly), `heuristic` (it decided on its own, against the decision) or `resolved` (by hand). */
      state: string & (components["schemas"]["BranchState"] | unknown);
      /**
       * Format: int32
       * @description Timeout of one call, in milliseconds.
       */
      timeout_ms?: number | null;
      /** @description `prepared`, `read_only` or `no`; null until the cluster has recorded the vote. */
      vote: (string | null) & (components["schemas"]["Vote"] | unknown);
      waiting_for?: components["schemas"]["WaitingFor"] | null;
    };
    /** @description One participant's vote. */
    BranchVote: {
      /** @description Its branch. */
      branch: string;
      /** @description Why not: in the participant's words, or why it could not be asked. */
      reason?: string | null;
      /** @description The service. */
      service: string;
      /** @description `prepared`, `read_only` or `no`; null if the cluster does not know. */
      vote: (string | null) & (components["schemas"]["Vote"] | unknown);
    };
    /** @description The messages for the target, from counters that may lag slightly. */
    BreakerBacklog: {
      /**
       * Format: int64
       * @description Messages being delivered.
       */
      in_flight: number;
      /**
       * Format: date-time
       * @description When the oldest of these messages was accepted.
       */
      oldest?: string | null;
      /**
       * Format: int64
       * @description Messages that wait. Behind an open breaker they use up no attempts.
       */
      waiting: number;
    };
    /**
     * @description The settings of one service's breaker. Those left out get their current defaults. `{}` (or only a reason) removes the service's own settings.
     * @example {
     *       "failure_threshold": 3,
     *       "slow_ms": 2000
     *     }
     */
    BreakerConfigInput: {
      /**
       * Format: double
       * @description Share of failed calls in the window that makes a node call the target unhealthy, in steps of 0.001; default 0.5. A 500, a timeout or a 429 does not count as failed here.
       */
      failure_rate?: number | null;
      /**
       * Format: int32
       * @description Consecutive failures that make a node call the target unhealthy; default 5. A 500 or a timeout counts once for each message.
       */
      failure_threshold?: number | null;
      /**
       * Format: int32
       * @description The longest time the breaker stays open, in seconds, not less than `reset_timeout_s`; default 900.
       */
      max_open_s?: number | null;
      /**
       * Format: int32
       * @description Minimum number of calls in the window before rates count; default 20.
       */
      min_calls?: number | null;
      /** @description The reason for the audit log, 1 to 200 bytes. */
      reason?: string | null;
      /**
       * Format: int32
       * @description How long the breaker first stays open, in seconds; default 60.
       */
      reset_timeout_s?: number | null;
      /**
       * Format: int32
       * @description A call that takes longer than this is slow, in milliseconds. By default, no call is slow.
       */
      slow_ms?: number | null;
      /**
       * Format: double
       * @description Share of slow calls in the window that makes a node call the target unhealthy, in steps of 0.001; default 0.8.
       */
      slow_rate?: number | null;
      /**
       * Format: int32
       * @description Probes that must succeed before the breaker closes; default 2.
       */
      success_threshold?: number | null;
      /**
       * Format: int32
       * @description Window over which rates are measured, in seconds; default 30.
       */
      window_s?: number | null;
    };
    /** @description When a breaker opens, and for how long. */
    BreakerConfigView: components["schemas"]["BreakerSettings"] & {
      /** @description Whether an operator set these settings. */
      own: boolean;
      /** @description Whether the service registered with breaker settings. They apply unless an operator set others. If neither did, the cluster's defaults apply. */
      registered: boolean;
    };
    /** @description A service's breaker with the evidence behind its state. */
    BreakerDetail: components["schemas"]["BreakerView"] & {
      backlog?: components["schemas"]["BreakerBacklog"] | null;
      /** @description When the breaker opens, and for how long. */
      config: components["schemas"]["BreakerConfigView"];
      /**
       * Format: date-time
       * @description When the votes are counted.
       */
      decide_at?: string | null;
      /**
       * Format: int32
       * @description Failures in the windows of the nodes that answered.
       */
      live_failure_count: number;
      probe?: components["schemas"]["ProbeView"] | null;
      /**
       * Format: int32
       * @description Probes that succeeded since the last failure.
       */
      successes: number;
      /** @description The nodes' votes on the target, while the breaker is closed. A node without traffic to the target has no vote. */
      votes: components["schemas"]["VoteView"][];
      /** @description Each node's current view of the target, sorted by node. Nodes that do not answer are listed, too. */
      windows: components["schemas"]["WindowView"][];
    };
    /** @description One change of a breaker. */
    BreakerEvent: {
      /** @description The operator. */
      actor?: string | null;
      /**
       * Format: date-time
       * @description When it happened.
       */
      at: string;
      /** @description By whom. */
      by: string & (components["schemas"]["EventSource"] | unknown);
      /**
       * Format: int64
       * @description The breaker's epoch after the change.
       */
      epoch: number;
      /** @description The state before. */
      from: string & (components["schemas"]["StateView"] | unknown);
      /** @description The mode that was set, or that ended. */
      mode?: (string | null) & (components["schemas"]["ModeView"] | unknown);
      /**
       * Format: int64
       * @description The node.
       */
      node_id?: number | null;
      /**
       * Format: int32
       * @description Number of nodes that objected.
       */
      objections?: number | null;
      /** @description Why, in the operator's words. */
      reason?: string | null;
      /** @description The state after. */
      to: string & (components["schemas"]["StateView"] | unknown);
      /**
       * Format: int32
       * @description Number of nodes that voted the target unhealthy.
       */
      unhealthy?: number | null;
      /** @description Why. */
      why: string & (components["schemas"]["EventWhy"] | unknown);
    };
    /** @description The last changes of a breaker, at most 100, newest first. */
    BreakerEvents: {
      /** @description The changes. */
      items: components["schemas"]["BreakerEvent"][];
    };
    /**
     * @description Settings of the service's circuit breaker.
     * @example {
     *       "failure_threshold": 3,
     *       "slow_ms": 2000
     *     }
     */
    BreakerInput: {
      /**
       * Format: double
       * @description Share of failed calls in the window that makes a node call the target unhealthy, in steps of 0.001; default 0.5. A 500, a timeout or a 429 does not count as failed here.
       */
      failure_rate?: number | null;
      /**
       * Format: int32
       * @description Consecutive failures that make a node call the target unhealthy; default 5. A 500 or a timeout counts once for each message.
       */
      failure_threshold?: number | null;
      /**
       * Format: int32
       * @description The longest time the breaker stays open, in seconds, not less than `reset_timeout_s`; default 900.
       */
      max_open_s?: number | null;
      /**
       * Format: int32
       * @description Minimum number of calls in the window before rates count; default 20.
       */
      min_calls?: number | null;
      /**
       * Format: int32
       * @description How long the breaker first stays open, in seconds; default 60.
       */
      reset_timeout_s?: number | null;
      /**
       * Format: int32
       * @description A call that takes longer than this is slow, in milliseconds. By default, no call is slow.
       */
      slow_ms?: number | null;
      /**
       * Format: double
       * @description Share of slow calls in the window that makes a node call the target unhealthy, in steps of 0.001; default 0.8.
       */
      slow_rate?: number | null;
      /**
       * Format: int32
       * @description Probes that must succeed before the breaker closes; default 2.
       */
      success_threshold?: number | null;
      /**
       * Format: int32
       * @description Window over which rates are measured, in seconds; default 30.
       */
      window_s?: number | null;
    };
    /** @description Breakers, by service. */
    BreakerPage: {
      /** @description The breakers. */
      items: components["schemas"]["BreakerView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /** @description The settings of a breaker. */
    BreakerSettings: {
      /**
       * Format: double
       * @description Share of failed calls in the window that makes a node call the target unhealthy. A 500, a timeout or a 429 does not count as failed here.
       * @example 0.5
       */
      failure_rate: number;
      /**
       * Format: int32
       * @description Consecutive failures that make a node call the target unhealthy. A 500 or a timeout counts once for each message.
       */
      failure_threshold: number;
      /**
       * Format: int32
       * @description The longest time the breaker stays open, in seconds.
       */
      max_open_s: number;
      /**
       * Format: int32
       * @description Minimum number of calls in the window before rates count.
       */
      min_calls: number;
      /**
       * Format: int32
       * @description How long the breaker first stays open, in seconds.
       */
      reset_timeout_s: number;
      /**
       * Format: int32
       * @description A call that takes longer than this is slow, in milliseconds. If absent, no call is slow.
       */
      slow_ms?: number | null;
      /**
       * Format: double
       * @description Share of slow calls in the window that makes a node call the target unhealthy.
       * @example 0.8
       */
      slow_rate: number;
      /**
       * Format: int32
       * @description Probes that must succeed before the breaker closes.
       */
      success_threshold: number;
      /**
       * Format: int32
       * @description Window over which rates are measured, in seconds.
       */
      window_s: number;
    };
    /** @description A service's breaker. */
    BreakerView: {
      /** @description The operator who set the current mode. */
      actor?: string | null;
      /** @description What applies at this moment, from `state`, `mode` and the time. */
      effective_state: string & (components["schemas"]["EffectiveState"] | unknown);
      /**
       * Format: int64
       * @description Rises with each change; also sent as `ETag`. 0: the breaker has never changed.
       */
      epoch: number;
      /**
       * Format: int32
       * @description Failures in the evidence that decided the last transition.
       */
      failure_count: number;
      /**
       * Format: date-time
       * @description Newest failure that was reported.
       */
      last_failure_time?: string | null;
      /**
       * Format: date-time
       * @description Newest success that was reported.
       */
      last_success_time?: string | null;
      /** @description Who decides whether deliveries go out. */
      mode: string & (components["schemas"]["ModeView"] | unknown);
      /**
       * Format: date-time
       * @description When the mode ends and `auto` applies again.
       */
      mode_until?: string | null;
      /**
       * Format: date-time
       * @description When the breaker opened; absent while it is closed.
       */
      opened_at?: string | null;
      /** @description Why, in the operator's words. */
      reason?: string | null;
      /**
       * Format: date-time
       * @description When the next delivery may be tried; absent while the breaker is closed.
       */
      retry_at?: string | null;
      /**
       * @description The service.
       * @example inventory
       */
      service: string;
      /** @description The state agreed by the cluster. */
      state: string & (components["schemas"]["StateView"] | unknown);
      /**
       * Format: int32
       * @description Openings without a long enough healthy period in between. Each one makes the next last longer.
       */
      trip_count: number;
    };
    /** @description The breakers that have ever changed and match the filter, at one log index. */
    BreakersWatch: {
      /**
       * Format: int64
       * @description The `index` for the next call; also the `id` of an event.
       */
      index: number;
      /** @description The breakers, sorted by service. */
      items: components["schemas"]["BreakerView"][];
    };
    /** @description Messages that a bridge could not carry, or only in part. */
    BridgeRefusals: {
      /**
       * Format: int32
       * @description How many.
       */
      count: number;
      /** @description The reason for the last one. The hub keeps 300 bytes of it. */
      reason: string;
    };
    /** @description A message that was cancelled. */
    CancelledView: {
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description True if the target may have received it in an earlier attempt, whatever it answered. False guarantees that it never did, and never will. */
      may_have_arrived: boolean;
      /** @description `cancelled`. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
    };
    /**
     * @description Which of the missed runs is sent.
     * @enum {string}
     */
    CatchUpPolicy: "last" | "none";
    /** @description A follower that is behind. */
    CatchUpView: {
      /** @description Why it does not catch up; null if it does. */
      error: string | null;
      /**
       * Format: int64
       * @description The follower.
       */
      node: number;
      /**
       * Format: int64
       * @description How much of that it has.
       */
      sent_bytes: number;
      /**
       * Format: int64
       * @description The size of the snapshot that it is being sent; 0 if there is none.
       */
      snapshot_bytes: number;
    };
    /**
     * @description Why a node calls a target unhealthy.
     * @enum {string}
     */
    CauseView: "consecutive" | "failure_rate" | "slow_rate";
    /** @description One check. */
    Check: {
      /** @description Details of the result. */
      detail: string;
      /** @description `ok`, `degraded` or `failing`. */
      status: string & (components["schemas"]["CheckStatus"] | unknown);
    };
    /** @description The check-backs that are due for a sender. */
    CheckBackList: {
      /** @description At most 1,000, oldest first. */
      items: components["schemas"]["CheckBackView"][];
    };
    /** @description A held message that its sender has neither confirmed nor discarded in time. */
    CheckBackView: {
      /**
       * Format: uuid
       * @description The message.
       */
      message_id: string;
      /** @description Its `check.path`. */
      path: string;
    };
    /**
     * @description Where to ask a sender whether to deliver a message that it holds back.
     * @example {
     *       "path": "/outbox/check"
     *     }
     */
    CheckInput: {
      /** @description Appended to the sender's URL. */
      path: string;
    };
    /**
     * @description The result of a check.
     * @enum {string}
     */
    CheckStatus: "ok" | "degraded" | "failing";
    /** @description The cluster, as one node knows it. */
    ClusterView: {
      /**
       * Format: uuid
       * @description The cluster's id; null before it is founded.
       */
      cluster_id: string | null;
      /**
       * Format: int64
       * @description Raised by a recovery or a restore.
       */
      generation: number;
      /** @description The replicated groups. */
      groups: components["schemas"]["GroupsView"];
      /**
       * Format: int64
       * @description The node that answers.
       */
      node_id: number;
      /** @description All nodes. */
      nodes: components["schemas"]["NodeView"][];
      standstill?: components["schemas"]["StandstillView"] | null;
      store?: components["schemas"]["StoreView"] | null;
      /** @description Which versions the nodes may run. */
      upgrade: components["schemas"]["UpgradeView"];
    };
    /**
     * @description Whether an answer may lag.
     * @enum {string}
     */
    Consistency: "linearizable" | "stale";
    /** @description A subscriber's copy of a publication. */
    CopyView: {
      /**
       * Format: uuid
       * @description The id of the copy.
       */
      id: string;
      /** @description The subscriber. */
      target_service: string;
    };
    /** @description Calls in one window, as one node counted them. */
    CountsView: {
      /**
       * Format: int32
       * @description All calls whose result says something about the target.
       */
      calls: number;
      /**
       * Format: int32
       * @description Failures since the last success.
       */
      consecutive: number;
      /**
       * Format: int32
       * @description Calls that failed or were throttled.
       */
      failures: number;
      /**
       * Format: int32
       * @description Calls that took too long.
       */
      slow: number;
    };
    /** @description Parameters of `GET /dead-letters`. */
    DeadLetterFilter: {
      /**
       * @description `error`.
       * @example could not connect to the target
       */
      error: string;
      /** @description `message_type`. */
      message_type: string;
      /** @description `reason`. */
      reason: string & (components["schemas"]["DeadReason"] | unknown);
      /** @description `service`. */
      service: string;
      /** @description `target_reason`; left out if the caller may not read contents. */
      target_reason?: string | null;
    };
    /** @description Dead letters for one service that have the same type and cause. */
    DeadLetterGroup: {
      /**
       * Format: int64
       * @description How many there are.
       */
      count: number;
      /**
       * @description The last error; null if no attempt was made.
       * @example could not connect to the target
       */
      error_message: string | null;
      /**
       * Format: uuid
       * @description One of them, as an example: the message that was accepted last.
       */
      example: string;
      /** @description The parameters with which `GET /dead-letters` lists exactly this group. As the filter of a job, they take exactly this group. */
      filter: components["schemas"]["DeadLetterFilter"];
      /** @description Their type. */
      message_type: string;
      /**
       * Format: date-time
       * @description When the last of them did.
       */
      newest: string;
      /**
       * Format: date-time
       * @description When the first of them became a dead letter.
       */
      oldest: string;
      /** @description Why the hub gave up. */
      reason: string & (components["schemas"]["DeadReason"] | unknown);
      /** @description The service that they were for. */
      service: string;
      /**
       * @description What the target has said in its last response or nack; null if nothing, or if the caller may not read contents. If their reasons differ in numbers or ids, this pattern has `<*>` in those places.
       * @example validation failed
       */
      target_reason: string | null;
    };
    /** @description Dead letters, grouped. */
    DeadLetterGroups: {
      /** @description False if there are more than 10,000 dead letters: then only the newest 10,000 are counted. */
      complete: boolean;
      /** @description The groups, largest first. */
      items: components["schemas"]["DeadLetterGroup"][];
    };
    /** @description A dead letter that was sent again or discarded. */
    DeadLetterView: {
      /**
       * Format: uuid
       * @description The message's id.
       */
      id: string;
      /** @description Its state now: `pending` or `discarded`. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
    };
    /**
     * @description Why the hub gave up on a message.
     * @enum {string}
     */
    DeadReason:
      "gone" | "rejected" | "exhausted" | "too_old" | "no_target" | "backlog_full" | "access_denied";
    /** @description How a transaction was decided. */
    DecidedView: {
      /**
       * Format: uuid
       * @description The transaction.
       */
      id: string;
      /** @description True if it is committed, but the database has lost one of its messages in a failover. */
      message_lost?: boolean;
      /** @description Participants that did not follow the decision: settle the part of each by hand, then resolve it. */
      not_followed?: components["schemas"]["SplitView"][];
      /** @description `committed` or `aborted`, which is final. */
      outcome: string & (components["schemas"]["TransactionOutcome"] | unknown);
      /** @description Whether participants and messages have followed the decision. */
      phase2: string & (components["schemas"]["Phase2"] | unknown);
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
    };
    /**
     * @description A message, as its target gets it.
     * @example {
     *       "attempt": 1,
     *       "content": {
     *         "name": "Ada"
     *       },
     *       "created_at": "2026-12-20T05:38:14.059Z",
     *       "id": "01a32c73-f50e-772a-9309-a0ae352b5666",
     *       "message_type": "character.created",
     *       "metadata": {
     *         "correlation_id": "order-7"
     *       },
     *       "sender_service": "story",
     *       "target_service": "character"
     *     }
     */
    DeliveredMessage: {
      /**
       * Format: int32
       * @description The number of the attempt, from 1.
       */
      attempt: number;
      /** @description Unchanged, as sent. */
      content: unknown;
      /**
       * Format: date-time
       * @description When the hub accepted it.
       */
      created_at: string;
      /**
       * Format: uuid
       * @description Its id, the same on every attempt.
       */
      id: string;
      /**
       * Format: uuid
       * @description Only for the step of a saga, and its end message: drop repeats by this instead of the id. It stays the same when the saga sends the message again under a new id.
       */
      idempotency_key?: string | null;
      /** @description Its type. */
      message_type: string;
      /** @description Unchanged, as sent; `{}` if there was none. */
      metadata: {
        [key: string]: unknown;
      };
      /** @description Its ordering key, if it has one. */
      ordering_key?: string | null;
      /**
       * Format: uuid
       * @description The id of that publication, the same for all subscribers.
       */
      publication_id?: string | null;
      saga?: components["schemas"]["SagaContext"] | null;
      schedule?: components["schemas"]["ScheduleOrigin"] | null;
      /** @description The service that sent it. */
      sender_service: string;
      /** @description Your service. */
      target_service: string;
      /** @description Its tenant, if it has one. */
      tenant?: string | null;
      /** @description The topic, if this is a copy of a publication. */
      topic?: string | null;
    };
    /** @description How messages are delivered. */
    DeliveryInput: {
      /** @description `envelope` (the default): the body is the whole message. `content`: it is only the content, and the other fields are `ce-*` headers, as CloudEvents has them. */
      body?: components["schemas"]["BodyFormat"] | null;
      /** @description Additional headers for every delivery. The value `(hidden)` leaves a registered one as it is. */
      headers?: {
        [key: string]: string;
      } | null;
      /** @description How the `Idempotency-Key` header is written: `bare` (the default), or `quoted`, as the IETF's draft asks for. */
      idempotency_key?: components["schemas"]["KeyForm"] | null;
      /**
       * Format: int32
       * @description Seconds after which an undelivered message becomes a dead letter; default 7 days.
       */
      max_age_s?: number | null;
      /**
       * Format: int32
       * @description Most concurrent attempts from one node. Below this, the hub finds out what the service can take. The default is the nodes' `delivery.default_max_concurrency`: 10,000, or 200 in a cluster that was founded before version 0.5.
       */
      max_concurrency?: number | null;
      /**
       * Format: int32
       * @description Deliveries at a time on one node that the service can always take; default 1. The adaptive limit never falls below it, but `Retry-After` and the circuit breaker still stop deliveries.
       */
      min_concurrency?: number | null;
      /** @description `push` (the default): the hub calls an instance. `pull`: consumers call `receive`, and the service has no instances, health check, breaker or rate. */
      mode?: components["schemas"]["DeliveryMode"] | null;
      /** @description `skip_dead_letters` (the default of a new service): an ordering key goes on past a dead letter. `strict`: it waits until that is replayed, replaced or discarded. Applies to messages that are accepted from now on. */
      ordering?: components["schemas"]["KeyOrdering"] | null;
      /** @description Appended to the instance's URL; default `/messages`. */
      path?: string | null;
      /**
       * Format: int32
       * @description Most deliveries a second, from all nodes together; unlimited if left out. Messages above the limit wait, and use up no attempts. Only a patch may give 0, which lifts the limit that others have set.
       */
      rate_per_second?: number | null;
      /**
       * Format: int32
       * @description Most messages of one tenant that are in progress at a time, in the whole cluster; unlimited if left out. Its other messages wait. Only a patch may give 0, which lifts the limit that others have set.
       */
      tenant_concurrency?: number | null;
      /**
       * Format: int32
       * @description Timeout of a delivery attempt, in milliseconds; default 10,000.
       */
      timeout_ms?: number | null;
    };
    /**
     * @description The limit that keeps due messages of a service waiting.
     * @enum {string}
     */
    DeliveryLimit:
      | "slow_start"
      | "capacity"
      | "max_concurrency"
      | "rate"
      | "slots"
      | "bytes"
      | "instances"
      | "rejections"
      | "errors"
      | "timeouts"
      | "retry_after"
      | "breaker";
    /**
     * @description How a service gets its messages.
     * @enum {string}
     */
    DeliveryMode: "push" | "pull";
    /** @description How messages are delivered. */
    DeliveryView: {
      /** @description What the body of a pushed message holds: `envelope` or `content`. */
      body?: string & (components["schemas"]["BodyFormat"] | unknown);
      /** @description Additional headers for every delivery. Others than the service itself and operators see `(hidden)` instead of the values. */
      headers: {
        [key: string]: string;
      };
      /** @description How the `Idempotency-Key` header is written: `bare` or `quoted`. */
      idempotency_key: string & (components["schemas"]["KeyForm"] | unknown);
      /**
       * Format: int32
       * @description Seconds after which an undelivered message becomes a dead letter; the hub's setting if absent.
       */
      max_age_s?: number | null;
      /**
       * Format: int32
       * @description Most concurrent attempts from one node.
       */
      max_concurrency: number;
      /**
       * Format: int32
       * @description The lowest adaptive limit on one node; 1 if absent.
       */
      min_concurrency?: number | null;
      /** @description `push`, `pull`, or `topic` for a topic. */
      mode: string & (components["schemas"]["ServiceMode"] | unknown);
      /** @description What a dead letter does to its ordering key: `skip_dead_letters` or `strict`. */
      ordering?: string & (components["schemas"]["KeyOrdering"] | unknown);
      /** @description Appended to the instance's URL. */
      path: string;
      /**
       * Format: int32
       * @description Most deliveries a second, from all nodes together; unlimited if absent.
       */
      rate_per_second?: number | null;
      /**
       * Format: int32
       * @description Most messages of one tenant that are in progress at a time, in the whole cluster; unlimited if absent.
       */
      tenant_concurrency?: number | null;
      /**
       * Format: int32
       * @description Timeout of a delivery attempt, in milliseconds.
       */
      timeout_ms: number;
    };
    /** @description Something that a rule does not allow. */
    Denial: {
      /** @description What the sender sends; absent for a subscriber. */
      message_type?: string | null;
      /** @description The mode of the rule at that time. */
      mode: string & (components["schemas"]["AccessMode"] | unknown);
      /** @description The sender or the subscriber. */
      service: string;
      /** @description The service or the topic that has the rule. */
      target: string;
    };
    /** @description How often a rule has not allowed something. */
    DenialCount: {
      /**
       * Format: int64
       * @description Calls, messages, runs of schedules, and copies of publications.
       */
      count: number;
      /** @description What it was. */
      denial: components["schemas"]["Denial"];
    };
    /**
     * @description Which node to drain.
     * @example {
     *       "node_id": 2
     *     }
     */
    DrainInput: {
      /**
       * Format: int64
       * @description The node; default: the one that gets the request.
       */
      node_id?: number | null;
    };
    /** @description Whether a node is draining. */
    DrainView: {
      /** @description Whether it is draining. */
      draining: boolean;
      /**
       * Format: int64
       * @description The node.
       */
      node_id: number;
    };
    /**
     * @description State and mode combined, at this moment.
     * @enum {string}
     */
    EffectiveState:
      "closed" | "open" | "probe_due" | "half_open" | "forced_open" | "forced_closed" | "observe";
    /**
     * @description How a node treats encryption between nodes.
     * @enum {string}
     */
    Encryption: "off" | "allow" | "require";
    /**
     * @description Participants that join a transaction.
     * @example {
     *       "participants": [
     *         {
     *           "service": "demo"
     *         }
     *       ]
     *     }
     */
    EnlistInput: {
      /** @description The participants; at most 100 take part in one transaction. */
      participants: components["schemas"]["ParticipantOrNameInput"][];
    };
    /** @description What an erasure has done. */
    ErasureView: {
      /** @description The messages whose content is gone, since this call or earlier. */
      erased: string[];
      /**
       * Format: date-time
       * @description Set if the search for resends has stopped at this time. Later ones keep their content: erase them with a job.
       */
      resends_searched_to?: string | null;
      /**
       * Format: uuid
       * @description The saga whose contents and replies are gone.
       */
      saga_id?: string | null;
      /** @description The messages that keep their content. Repeat the call once they have ended. */
      skipped: components["schemas"]["SkippedMessageView"][];
    };
    /**
     * @description Why a target gave no answer. `retry_after`: it asked for a pause. `reply_cut`: its reply was not kept. `damaged`: the node's copy of the message is damaged. `snoozed`: it asked for a delay that uses no retry.
     * @enum {string}
     */
    ErrorClass:
      | "name_not_found"
      | "connect"
      | "connect_timeout"
      | "tls"
      | "broken"
      | "timeout"
      | "guarded"
      | "proxy"
      | "local"
      | "lease_expired"
      | "retry_after"
      | "reply_cut"
      | "damaged"
      | "snoozed";
    /**
     * @description Who changed a breaker.
     * @enum {string}
     */
    EventSource: "cluster" | "node" | "operator";
    /**
     * @description Why a breaker changed.
     * @enum {string}
     */
    EventWhy:
      | "votes"
      | "would_open"
      | "probe_granted"
      | "probes_succeeded"
      | "probe_failed"
      | "probe_throttled"
      | "lease_ended"
      | "mode_set"
      | "mode_ended"
      | "reset"
      | "configured";
    /**
     * @description More time for the work on a message.
     * @example {
     *       "attempt": 1,
     *       "seconds": 600
     *     }
     */
    ExtendInput: {
      /**
       * Format: int32
       * @description The `attempt` of the message as you received it.
       */
      attempt: number;
      /**
       * Format: int32
       * @description The lease ends this long from now.
       */
      seconds: number;
    };
    /** @description One field that is wrong. */
    FieldProblem: {
      /**
       * @description The code for this field, if it differs from the code of the problem.
       * @example HUB-1003
       */
      code: string;
      /**
       * @description What is wrong with it.
       * @example is required
       */
      detail: string;
      /**
       * @description JSON pointer (RFC 6901) into the request's body.
       * @example /target_service
       */
      pointer: string;
    };
    /** @description Something that is wrong, or that an operator should know. */
    Finding: {
      /**
       * @description A command that helps, or shows more.
       * @example message-hub breakers reset orders
       */
      action?: string | null;
      /**
       * @description With `refused`: the error code of the refusals.
       * @example HUB-1103
       */
      code?: string | null;
      /** @description What is wrong, in one sentence. */
      explanation: string;
      /**
       * @description `no_leader`, `node_away`, `node_behind`, `node_draining`, `node_check`, `replicas_differ`, `data_loss`, `transactions_paused`, `transactions_stuck`, `sagas_stuck`, `sagas_held_up`, `dead_letters`, `dead_letter_limit`, `blocked_keys`, `retry`, `backlog`, `backlog_full`, `health_check`, `shared_limit`, `access_denied`, `outbox`, `refused`, `snoozed`, `undecided`, `unknown_transactions`, `other_team` (only for a manager), or what messages wait for: `cluster_resume`, `registration`, `service_resume`, `instance`, `circuit_breaker`, `tenant_paused` or `tenant_limit`.
       * @example circuit_breaker
       */
      kind: string;
      /**
       * Format: int64
       * @description How many messages it concerns.
       */
      messages: number;
      /**
       * Format: int64
       * @description The node that it is about.
       */
      node?: number | null;
      /** @description The service that it is about. */
      service?: string | null;
      /** @description `critical`, `warning` or `notice`. */
      severity: string & (components["schemas"]["Severity"] | unknown);
      /**
       * Format: date-time
       * @description Since when, if that is known.
       */
      since?: string | null;
      /** @description With `data_loss`: the committed transactions that are known to have lost a message. With `unknown_transactions`: at most 100 of these. */
      transactions?: string[];
      /**
       * Format: date-time
       * @description When it ends by itself; absent if something has to happen first.
       */
      until?: string | null;
    };
    /** @description The messages from one sender to one target. */
    FlowStats: {
      /** @description Set if an access rule has not allowed some of it: `enforce` if it has refused any. */
      denied?: (string | null) & (components["schemas"]["AccessMode"] | unknown);
      /** @description True if 5 % of the attempts of this minute and the last failed, or if the target is critical, has an open breaker, or has a backlog but no registration. */
      failing: boolean;
      /** @description A service or, for the copies of publications, their topic. */
      sender: string;
      /** @description Set if it is `failing`: `warning` if the only reason is that some attempts failed, fewer than half; otherwise `critical`. */
      severity?: (string | null) & (components["schemas"]["Severity"] | unknown);
      /** @description A service or a topic. */
      target: string;
      /** @description The whole period. */
      traffic: components["schemas"]["TrafficStats"];
    };
    /** @description An entry of the setting `auth.grants`. */
    GrantView: {
      /** @description The group that it is for. */
      group?: string | null;
      /** @description The name of the issuer. */
      issuer: string;
      /** @description What it lets the caller manage. */
      manages: string[];
      /** @description The scopes that it gives. */
      scopes: string[];
      /** @description The service that it lets the caller speak for. */
      service?: string | null;
      /** @description The `sub` that it is for. */
      subject?: string | null;
    };
    /**
     * @description A group of nodes that replicate the same data.
     * @enum {string}
     */
    Group: "control" | "messages";
    /** @description A replicated group, as one node knows it. */
    GroupView: {
      /**
       * Format: int64
       * @description Last entry that the node has applied.
       */
      applied_index: number;
      /** @description If the answering node leads: the followers that get a snapshot, or do not catch up. Absent if there are none. */
      catching_up?: components["schemas"]["CatchUpView"][];
      /**
       * Format: int64
       * @description Last entry known to be committed.
       */
      committed_index: number;
      /**
       * Format: int64
       * @description Last entry in its log.
       */
      last_log_index: number;
      /**
       * Format: int64
       * @description The leader; null if unknown.
       */
      leader: number | null;
      /** @description The nodes that replicate but do not vote. */
      learners: number[];
      /**
       * Format: int64
       * @description Last entry that was purged from the log.
       */
      purged_index: number;
      /** @description Whether the answering node leads the group and is up to date. */
      ready: boolean;
      /**
       * Format: int64
       * @description Last entry covered by a snapshot or checkpoint.
       */
      snapshot_index: number;
      /**
       * Format: int64
       * @description The current term.
       */
      term: number;
      /** @description The nodes that vote. */
      voters: number[];
    };
    /** @description The replicated groups. */
    GroupsView: {
      /** @description Members, services and settings. */
      control: components["schemas"]["GroupView"];
      messages?: components["schemas"]["GroupView"] | null;
    };
    /** @description Health of a node. */
    Health: {
      /** @description Each check by its name. */
      checks: {
        [key: string]: components["schemas"]["Check"];
      };
      /** @description The leaders, as far as the node knows. */
      leaders: components["schemas"]["Leaders"];
      /**
       * Format: int64
       * @description The node.
       */
      node_id: number;
      /** @description `ok`, `degraded` or `failing`: the worst of the checks. */
      status: string & (components["schemas"]["CheckStatus"] | unknown);
      /** @description Its software version. */
      version: string;
    };
    /** @description How instances are checked. */
    HealthCheckInput: {
      /**
       * Format: int32
       * @description Seconds after which an instance that stays critical is removed; never if left out.
       */
      deregister_after_s?: number | null;
      /** @description Headers of `http` checks; those of deliveries when left out. */
      headers?: {
        [key: string]: string;
      } | null;
      /**
       * Format: int32
       * @description Successful checks in a row before it is passing; default 2.
       */
      healthy?: number | null;
      /**
       * Format: int32
       * @description Seconds between checks, or between heartbeats; default 10.
       */
      interval_s?: number | null;
      /** @description `http`, `tcp` (a connection is enough), `ttl` (the instance sends heartbeats) or `none`; default `http` when anything else is given here. */
      kind?: components["schemas"]["HealthCheckKind"] | null;
      /** @description Path for `http`; default `/health`. */
      path?: string | null;
      /**
       * Format: int32
       * @description Seconds until a check counts as failed; default 2.
       */
      timeout_s?: number | null;
      /**
       * Format: int32
       * @description Failed checks or missing heartbeats in a row before it is critical; default 3.
       */
      unhealthy?: number | null;
    };
    /**
     * @description How instances are checked.
     * @enum {string}
     */
    HealthCheckKind: "http" | "tcp" | "ttl" | "none";
    /** @description How instances are checked. */
    HealthCheckView: {
      /**
       * Format: int32
       * @description Seconds after which an instance that stays critical is removed; never if absent.
       */
      deregister_after_s?: number | null;
      /** @description Headers of `http` checks; those of deliveries if absent. */
      headers?: {
        [key: string]: string;
      } | null;
      /**
       * Format: int32
       * @description Successful checks in a row before it is passing.
       */
      healthy: number;
      /**
       * Format: int32
       * @description Seconds between checks, or between heartbeats.
       */
      interval_s: number;
      /** @description `http`, `tcp`, `ttl` or `none`. */
      kind: string & (components["schemas"]["HealthCheckKind"] | unknown);
      /** @description Path for `http`. */
      path: string;
      /**
       * Format: int32
       * @description Seconds until a check counts as failed.
       */
      timeout_s: number;
      /**
       * Format: int32
       * @description Failed checks or missing heartbeats in a row before it is critical.
       */
      unhealthy: number;
    };
    /** @description Summary of a service's health. */
    HealthSummary: {
      /** @description Instances that may get deliveries. */
      available: number;
      /** @description Whether its instances are checked. If not, only the circuit breaker shows whether they work. */
      checked: boolean;
      /** @description How it gets its messages. Only with `push` does it have instances. */
      mode: string & (components["schemas"]["ServiceMode"] | unknown);
      pause?: components["schemas"]["ServicePause"] | null;
      /** @description Deliveries are paused. */
      paused: boolean;
      /** @description Whether so few instances look healthy that all are used. */
      protected: boolean;
      /** @description The service. */
      service: string;
      /** @description Its health. */
      status: string & (components["schemas"]["ServiceStatus"] | unknown);
      /** @description All instances. */
      total: number;
    };
    /** @description Health of the services, sorted by name. */
    HealthSummaryPage: {
      /** @description The services. */
      items: components["schemas"]["HealthSummary"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /**
     * @description Health of an instance.
     * @enum {string}
     */
    HealthView: "passing" | "warning" | "critical";
    /**
     * @description What delays a message beyond its own schedule.
     * @enum {string}
     */
    HeldBackBy: "pause" | "circuit_breaker" | "retry_after" | "hub_fault";
    /** @description A message that its sender confirmed or discarded. */
    HeldView: {
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description `true` after a discard if the store has lost writes since the message was accepted: it may have been released and delivered. */
      may_have_arrived?: boolean;
      /** @description Its current state. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
    };
    /** @description One check of an instance. */
    InstanceCheck: {
      /**
       * Format: date-time
       * @description When it ended.
       */
      at: string;
      /**
       * @description The status code, or why there was none.
       * @example answered 200
       */
      detail: string;
      /** @description The result of this check alone, before thresholds; absent if the check failed because of the hub itself. */
      result?: (string | null) & (components["schemas"]["HealthView"] | unknown);
      /**
       * Format: int32
       * @description How long it took, in milliseconds.
       */
      took_ms: number;
    };
    /** @description Health of an instance. */
    InstanceHealth: {
      /**
       * Format: int64
       * @description The node that checks it; absent when the service has no check, or while no node does.
       */
      checked_by?: number | null;
      /** @description The result of the checks. Without checks, `critical` while the circuit breaker is open. */
      health: string & (components["schemas"]["HealthView"] | unknown);
      /**
       * Format: date-time
       * @description When `health` changed last.
       */
      health_since: string;
      /** @description The instance. */
      id: string;
      last_check?: components["schemas"]["InstanceCheck"] | null;
      /**
       * @description Why the last check is not known: the node that makes the checks did not report it.
       * @example node 2 does not answer
       */
      last_check_missing?: string | null;
      /** @description Whether an operator has put it into maintenance. */
      maintenance: boolean;
      resting?: components["schemas"]["InstanceRest"] | null;
      /** @description Its base URL. */
      url: string;
    };
    /** @description An instance of a service. */
    InstanceInput: {
      /** @description Unique within the service; derived from the URL if left out. */
      id?: string | null;
      /**
       * @description Base URL: `http` or `https`, without credentials, query or fragment.
       * @example http://10.0.0.5:9000
       */
      url: string;
      /**
       * Format: int32
       * @description Share of the deliveries; 100 unless another owner has set it.
       */
      weight?: number | null;
    };
    /** @description Why an instance gets no deliveries for a while. To end that, reset the circuit breaker. */
    InstanceRest: {
      /** @description `retry_after`: the instance asked for a pause. `hub_fault`: a node could not call it because of a fault of its own. */
      reason: string & (components["schemas"]["RestReason"] | unknown);
      /**
       * Format: date-time
       * @description Until when.
       */
      until: string;
    };
    /** @description An instance of a service. */
    InstanceView: {
      /** @description The result of the checks. */
      health: string & (components["schemas"]["HealthView"] | unknown);
      /**
       * Format: date-time
       * @description When `health` last changed.
       */
      health_since: string;
      /** @description Unique within the service. */
      id: string;
      /** @description Whether an operator has put it into maintenance. */
      maintenance: boolean;
      /**
       * Format: date-time
       * @description When it was first registered.
       */
      registered_at: string;
      /** @description Base URL. */
      url: string;
      /**
       * Format: int32
       * @description Share of the deliveries.
       */
      weight: number;
      /** @description The weight that each owner has given it. That of the highest owner applies. */
      weights?: {
        [key: string]: number;
      };
    };
    /**
     * @description What a job does with each message.
     * @enum {string}
     */
    JobAction: "replay" | "discard" | "cancel" | "resend" | "erase" | "backfill";
    /** @description Messages that a job leaves alone for one reason. */
    JobExclusion: {
      /**
       * Format: int64
       * @description How many there are.
       */
      count: number;
      /** @description The reason as readable text. */
      explanation: string;
      /** @description The first ten that were found. */
      ids?: string[];
      /**
       * @description `unreleased`, `expired`, `saga`, `ordered`, `out_of_order`, `resent`, `topic_copy`, `erased`, `open`, `dead_letter`, `open_saga` or `damaged`.
       * @example unreleased
       */
      reason: string;
    };
    /** @description Which messages: those that meet all conditions. */
    JobFilter: {
      /** @description Only to erase: with this `metadata.correlation_id`. An erasure takes no `status`, `error_contains`, `http_status` or `ids`. */
      correlation_id?: string | null;
      /**
       * Format: date-time
       * @description Not for dead letters: accepted at this time or later.
       */
      created_after?: string | null;
      /**
       * Format: date-time
       * @description Not for dead letters: accepted before this time.
       */
      created_before?: string | null;
      /**
       * Format: date-time
       * @description Dead letters only: dead since this time or later.
       */
      died_after?: string | null;
      /**
       * Format: date-time
       * @description Dead letters only: dead since before this time.
       */
      died_before?: string | null;
      /** @description Dead letters only: with exactly this `error_message`; `none`: without one. */
      error?: string | null;
      /** @description Their `error_message`, the `error_class` of their last attempt, or the `target_reason` of a dead letter contains this text. Upper and lower case do not matter. */
      error_contains?: string | null;
      /**
       * Format: int32
       * @description The target's last answer had this HTTP status.
       */
      http_status?: number | null;
      /** @description One of these messages; at most 1,000. */
      ids?: string[] | null;
      /** @description Of this type. */
      message_type?: string | null;
      /** @description Dead letters only: dead for this reason. */
      reason?: (string | null) & (components["schemas"]["DeadReason"] | unknown);
      /** @description From this sender. */
      sender?: string | null;
      /** @description For this target. To erase, a topic stands for its publications and their copies. */
      service?: string | null;
      /** @description Not for dead letters. To cancel: `pending` or `retrying`, both by default. To resend: `delivered` (the default), `cancelled`, `expired` or `discarded`. */
      status?: (string | null) & (components["schemas"]["MessageStatus"] | unknown);
      /** @description Dead letters only: with this `target_reason`, or one that fits the pattern which a group shows; `none`: without one. */
      target_reason?: string | null;
      /** @description Of this tenant. */
      tenant?: string | null;
    };
    /**
     * @description A job for many messages.
     * @example {
     *       "action": "replay",
     *       "filter": {
     *         "error_contains": "timeout",
     *         "service": "orders"
     *       },
     *       "rate_per_second": 50,
     *       "reason": "the database is back"
     *     }
     */
    JobInput: {
      /** @description For dead letters `replay` or `discard`, for messages `cancel`, `resend` or `erase`. */
      action: components["schemas"]["JobAction"];
      /** @description Only count and show the messages, and change nothing. */
      dry_run?: boolean | null;
      /** @description Which messages. `{}` takes all dead letters. */
      filter: components["schemas"]["JobFilter"];
      /** @description Only to replay: whether to `send` or `skip` the dead letters that have an ordering key and are not strict. They would arrive after newer messages. Required if there are any. */
      out_of_order?: components["schemas"]["OutOfOrder"] | null;
      /**
       * Format: int32
       * @description Maximum rate; default 100.
       */
      rate_per_second?: number | null;
      /** @description The reason for the audit log, 1 to 200 bytes; default: `Hub-Reason`. */
      reason?: string | null;
    };
    /** @description Jobs, the newest first. */
    JobPage: {
      /** @description Those that run, and the last ones that ended. */
      items: components["schemas"]["JobView"][];
    };
    /** @description What a job would take now. */
    JobPreview: {
      /**
       * Format: date-time
       * @description Pass this as `died_before` or `created_before`, so that the job takes nothing that came after this preview.
       */
      cutoff: string;
      /** @description Messages that meet the filter, but that the job leaves alone. They are not part of `matched`. */
      excluded: components["schemas"]["JobExclusion"][];
      /**
       * Format: date-time
       * @description Set if the filter of a resend reaches further back than the history. Messages that ended before this time are deleted.
       */
      history_since?: string | null;
      /**
       * Format: int64
       * @description How many messages match, counted up to 10,000.
       */
      matched: number;
      /** @description Whether there may be more than were counted. */
      more: boolean;
      /** @description The newest of them, at most ten. */
      newest: components["schemas"]["MessageView"][];
      /**
       * Format: int64
       * @description For a replay: how many of the matches would arrive after newer messages of their ordering key.
       */
      out_of_order?: number | null;
      /**
       * Format: int64
       * @description How many sagas an erasure takes besides, each with all its messages.
       */
      sagas?: number | null;
    };
    /**
     * @description The state of a job.
     * @enum {string}
     */
    JobStatus: "running" | "waiting" | "stopping" | "stopped" | "finished";
    /** @description A job. */
    JobView: {
      /** @description What it does with each message. */
      action: string & (components["schemas"]["JobAction"] | unknown);
      /**
       * Format: int64
       * @description Messages that it has dealt with.
       */
      done: number;
      /**
       * Format: date-time
       * @description When it ended.
       */
      ended_at?: string | null;
      /**
       * Format: int64
       * @description Messages that the store refused for good, or that retention deleted before a backfill got to them.
       */
      failed: number;
      /** @description Which messages it takes. */
      filter: components["schemas"]["JobFilter"];
      /**
       * Format: int64
       * @description Its number.
       */
      id: number;
      /**
       * Format: int64
       * @description How many messages there were when it began; null until they are counted.
       */
      matched: number | null;
      /**
       * Format: int32
       * @description Maximum rate.
       */
      rate_per_second: number;
      /** @description Why. */
      reason?: string | null;
      /**
       * Format: int64
       * @description Messages that it has not gone through; null until they are counted.
       */
      remaining: number | null;
      /**
       * Format: int64
       * @description Messages that had changed or expired when their turn came. For an erasure, also those that have not ended.
       */
      skipped: number;
      /**
       * Format: date-time
       * @description When it began. It skips messages that died later.
       */
      started_at: string;
      /** @description Who began it. */
      started_by: string;
      /** @description Its state. A `waiting` job goes on when the backlog of `waiting_for` has room or, if it cancels, when the running attempts at that service have ended. */
      status: string & (components["schemas"]["JobStatus"] | unknown);
      /** @description Who stopped it. */
      stopped_by?: string | null;
      /** @description The service that gets the copies of a backfill. */
      subscriber?: string | null;
      /** @description The service that it waits for. */
      waiting_for?: string | null;
    };
    /**
     * @description How the `Idempotency-Key` header is written.
     * @enum {string}
     */
    KeyForm: "bare" | "quoted";
    /**
     * @description What a dead letter does to its ordering key.
     * @enum {string}
     */
    KeyOrdering: "skip_dead_letters" | "strict";
    /** @description The leaders of the groups; null if unknown. */
    Leaders: {
      /**
       * Format: int64
       * @description Of `control`.
       */
      control: number | null;
      /**
       * Format: int64
       * @description Of `messages`; absent if a database stores the messages.
       */
      messages?: number | null;
    };
    /** @description A message after an ack, a nack, a release or an extension of its lease. */
    LeaseView: {
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /**
       * Format: date-time
       * @description When the lease ends.
       */
      lease_until?: string | null;
      /**
       * Format: date-time
       * @description When the retry is due.
       */
      retry_at?: string | null;
      /** @description After an extension: the message's saga waits only for this attempt to end, and then compensates for this cause. Stop the work if you can, and ack or nack the message. */
      saga_cause?: (string | null) & (components["schemas"]["SagaCause"] | unknown);
      /** @description `delivered` after an ack, `retrying` or `dead_letter` after a nack, `pending` or `retrying` after a release, and `delivering` after an extension. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
      /** @description After an ack: what its sender will not get, such as a reply for which its saga has no room. */
      warnings?: string[];
    };
    /** @description The limit that keeps due messages of a service waiting. */
    LimitedBy: {
      /**
       * @description A command that raises it, or shows more.
       * @example message-hub services limit orders --max-concurrency 400
       */
      action: string;
      /** @description The limit and what raises it, in one sentence. */
      explanation: string;
      /** @description Which limit it is. */
      limit: string & (components["schemas"]["DeliveryLimit"] | unknown);
    };
    /**
     * @description Whether an instance is under maintenance.
     * @example {
     *       "maintenance": true
     *     }
     */
    MaintenanceInput: {
      /** @description True: no deliveries, whatever the checks say. */
      maintenance: boolean;
    };
    /** @description What the headers say for a single message, for one message of a batch. Each field defaults to the request's header. A repeat may have another trace and correlation id; invalid ones are ignored. */
    MessageContext: {
      /** @description Becomes `metadata.correlation_id`, unless the message brings its own. */
      correlation_id?: string | null;
      /** @description The idempotency key, unless the message brings its own. */
      idempotency_key?: string | null;
      /** @description The sender's trace (W3C). */
      traceparent?: string | null;
      /** @description The state of that trace. */
      tracestate?: string | null;
      /**
       * Format: date-time
       * @description When the sender wrote a message that it has held since, as in an outbox. `delay_seconds` and `ttl_seconds` count from then. A time in the future means now, and a repeat may have another.
       */
      written_at?: string | null;
    };
    /** @description How many messages there are, from counters that may lag slightly. */
    MessageCounts: {
      /**
       * Format: int64
       * @description Accepted since the store was created.
       */
      accepted_total: number;
      /**
       * Format: int64
       * @description Dead letters.
       */
      dead_letters: number;
      /**
       * Format: int64
       * @description Delivered since the store was created.
       */
      delivered_total: number;
      /**
       * Format: int64
       * @description Open messages that are being delivered.
       */
      in_flight: number;
      /**
       * Format: int64
       * @description Open messages: waiting, retrying or being delivered.
       */
      open: number;
    };
    /**
     * @description A message to send.
     * @example {
     *       "content": {
     *         "text": "hello"
     *       },
     *       "message_type": "greeting",
     *       "target_service": "demo"
     *     }
     */
    MessageInput: {
      check?: components["schemas"]["CheckInput"] | null;
      /**
       * Format: int32
       * @description How long to wait for the sender's decision before asking for it; default 60.
       */
      check_after_seconds?: number | null;
      /** @description Any JSON; stored and delivered as is. By default at most 1 MiB, nested at most 128 levels deep. */
      content: unknown;
      /**
       * Format: int64
       * @description The same as `deliver_at`, in seconds from now.
       */
      delay_seconds?: number | null;
      /**
       * Format: date-time
       * @description No delivery attempt starts before this time; at most a year ahead.
       */
      deliver_at?: string | null;
      /**
       * Format: date-time
       * @description No delivery attempt starts after this time.
       */
      expires_at?: string | null;
      /** @description This message's own idempotency key; default: the one in the header. */
      idempotency_key?: string | null;
      /** @description Keep the target's response, up to 64 KiB of text, as the message's `reply`. Not allowed with a topic. */
      keep_reply?: boolean | null;
      /**
       * Format: int32
       * @description Retries after the first attempt; default: the service's setting, or else the hub's.
       */
      max_retries?: number | null;
      /** @description Type of the message. */
      message_type: string;
      /** @description At most 64 entries and 16 KiB. Lists can filter by `correlation_id`, and subscriptions by any entry. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description Messages with the same target and key are delivered one at a time, in the order of their acceptance. Not allowed with `deliver_at` or `delay_seconds`. */
      ordering_key?: string | null;
      /**
       * Format: int32
       * @description Messages with higher priority go first within a target; default 4.
       */
      priority?: number | null;
      /** @description Sending service: the token's own, which is also the default. */
      sender_service?: string | null;
      /** @description Target service. Required, unless there is a `topic`. */
      target_service?: string | null;
      /** @description On whose behalf it is sent, such as a customer. A tenant with few waiting messages goes before one with many. A repeat with the same idempotency key may have another. */
      tenant?: string | null;
      /** @description The topic to publish to, instead of a `target_service`. Each subscriber gets a copy. */
      topic?: string | null;
      /**
       * Format: uuid
       * @description The message is delivered only if this transaction commits. Not allowed in calls under `/transactions`, which already name the transaction.
       */
      transaction_id?: string | null;
      /**
       * Format: int64
       * @description The same as `expires_at`, in seconds from now.
       */
      ttl_seconds?: number | null;
    };
    /** @description What became of a message while its sender waited. */
    MessageOutcomeView: {
      /**
       * Format: date-time
       * @description When it was accepted.
       */
      created_at: string;
      /** @description True for a repeat whose message has ended and is deleted. How it ended is unknown, and `status` is that of the first response. */
      deleted?: boolean;
      /** @description After a `wait`: why the last attempt failed. */
      error_message?: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description True when an earlier request with the same key had sent it. */
      replayed?: boolean;
      reply?: components["schemas"]["ReplyView"] | null;
      /** @description Its state. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
      /** @description After a `wait`: what the target said when the last attempt failed. Needs the scope `messages:read`. */
      target_reason?: string | null;
      waiting_for?: components["schemas"]["WaitingFor"] | null;
    };
    /** @description A page of messages, newest first, without their attempts. */
    MessagePage: {
      /** @description The messages. */
      items: components["schemas"]["MessageView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
      /**
       * Format: date-time
       * @description Present if the search ran out of time before the page was full: it has covered the messages back to this time. It goes on at `next_cursor`.
       */
      searched_to?: string | null;
    };
    /**
     * @description The state of a message.
     * @enum {string}
     */
    MessageStatus:
      | "held"
      | "pending"
      | "delivering"
      | "retrying"
      | "delivered"
      | "cancelled"
      | "expired"
      | "dead_letter"
      | "discarded";
    /** @description A message with its current state. */
    MessageView: {
      /** @description All attempts, oldest first. Left out of lists. */
      attempts?: components["schemas"]["AttemptView"][] | null;
      /** @description Unchanged, as sent. */
      content: unknown;
      /** @description True if the token may not see what the message says: `content` and the answers to its attempts are null, and `metadata` has only the `correlation_id`. A target does not see a message that is held, was dropped, or expired before any attempt. */
      contents_hidden?: boolean;
      /** @description The subscribers' copies, once a publication is fanned out. Left out of lists. */
      copies?: components["schemas"]["CopyView"][] | null;
      /**
       * Format: date-time
       * @description When it was accepted.
       */
      created_at: string;
      /**
       * Format: date-time
       * @description When it became a dead letter.
       */
      dead_at?: string | null;
      /**
       * Format: date-time
       * @description The time for which it was scheduled.
       */
      deliver_at?: string | null;
      /**
       * Format: date-time
       * @description When its content, its metadata and the answers to its attempts were erased. `contents_hidden` is then true.
       */
      erased_at?: string | null;
      /** @description Why the last attempt failed, or why the hub gave up. */
      error_message: string | null;
      /**
       * Format: date-time
       * @description No delivery attempt starts after this time.
       */
      expires_at?: string | null;
      /** @description Why it is not tried before `retry_at`, unless that is its own schedule: `pause` (the target is paused), `circuit_breaker`, `retry_after` (all instances of the target asked for a pause) or `hub_fault` (this node cannot call them). */
      held_back_by?: (string | null) & (components["schemas"]["HeldBackBy"] | unknown);
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description True if the hub keeps the target's response as `reply`. */
      keep_reply?: boolean;
      /**
       * Format: int32
       * @description Retries that the sender allowed.
       */
      max_retries?: number | null;
      /** @description Type of the message. */
      message_type: string;
      /** @description Unchanged, as sent. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description Messages with the same target and key are delivered one at a time, in order. */
      ordering_key?: string | null;
      /**
       * Format: int32
       * @description Messages with higher priority go first.
       */
      priority: number;
      /**
       * Format: date-time
       * @description When it reached a final state, or became a dead letter.
       */
      processed_at: string | null;
      /**
       * Format: uuid
       * @description The publication that this is a copy of.
       */
      publication_id?: string | null;
      /** @description Why it is a dead letter. */
      reason?: (string | null) & (components["schemas"]["DeadReason"] | unknown);
      reply?: components["schemas"]["ReplyView"] | null;
      /**
       * Format: date-time
       * @description When the next attempt is due, which the target's circuit breaker may delay.
       */
      retry_at?: string | null;
      /**
       * Format: int32
       * @description Retries since acceptance or the last replay.
       */
      retry_count: number;
      saga?: components["schemas"]["SagaOrigin"] | null;
      schedule?: components["schemas"]["ScheduleOrigin"] | null;
      /** @description Sending service. */
      sender_service: string;
      /** @description Its current state. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
      /** @description What the target said when the last attempt failed, as text. Left out if the contents are hidden. */
      target_reason?: string | null;
      /** @description Target service. */
      target_service: string;
      /** @description On whose behalf it is sent. */
      tenant?: string | null;
      /** @description The topic, if this is a subscriber's copy of a publication. */
      topic?: string | null;
      /** @description The id of its trace, if it was sent with a `traceparent` or the hub records traces. */
      trace_id?: string | null;
      waiting_for?: components["schemas"]["WaitingFor"] | null;
    };
    /** @description One minute's traffic. */
    MinuteView: {
      /**
       * Format: int64
       * @description Messages accepted in it.
       */
      accepted: number;
      /**
       * Format: date-time
       * @description When the minute ended.
       */
      at: string;
      /**
       * Format: int64
       * @description Messages delivered in it.
       */
      delivered: number;
    };
    /**
     * @description Why to set a mode, and for how long.
     * @example {
     *       "reason": "the provider is down"
     *     }
     */
    ModeInput: {
      /** @description The reason for the audit log, 1 to 200 bytes. */
      reason: string;
      /**
       * Format: date-time
       * @description When the mode ends, at most 30 days from now; default: in an hour.
       */
      until?: string | null;
    };
    /**
     * @description Who decides whether deliveries go out.
     * @enum {string}
     */
    ModeView: "auto" | "forced_open" | "forced_closed" | "observe";
    /**
     * @description Why the work on a message failed, and what should follow.
     * @example {
     *       "attempt": 1,
     *       "reason": "the printer is out of paper"
     *     }
     */
    NackInput: {
      /**
       * Format: int32
       * @description The `attempt` of the message as you received it.
       */
      attempt: number;
      /**
       * Format: int32
       * @description The time until the retry; default: the service's backoff. Not allowed with `reject`.
       */
      delay_seconds?: number | null;
      /** @description What went wrong. It is shown as the response of the attempt. */
      reason?: string | null;
      /** @description No retry can succeed: the message becomes the dead letter `rejected`. */
      reject?: boolean;
      /** @description The delay uses no retry. Needs `delay_seconds` of at least 1. */
      snooze?: boolean;
    };
    /** @description A node's part in the statistics. */
    NodeCoverage: {
      /**
       * @description Why all its counts are missing.
       * @example does not answer
       */
      error: string | null;
      /**
       * Format: int64
       * @description The free space for its data folder.
       */
      free_disk_bytes: number | null;
      /**
       * Format: int64
       * @description The node.
       */
      id: number;
      /**
       * Format: date-time
       * @description When it started. What it did before is missing.
       */
      started_at: string | null;
    };
    /**
     * @description The role of a node.
     * @enum {string}
     */
    NodeRole: "voter" | "learner";
    /** @description A node. */
    NodeView: {
      /** @description Last entry that it has applied in each group, as reported to the answering node. */
      applied: {
        [key: string]: number;
      };
      /** @description Whether it is draining. */
      draining: boolean;
      /**
       * Format: int64
       * @description Its id.
       */
      id: number;
      /** @description Whether it answered recently. */
      live: boolean;
      /** @description `host:port` for other nodes. */
      raft_addr: string;
      /** @description Base URL of its API. */
      rest_url: string;
      /** @description `voter` or `learner`. */
      role: string & (components["schemas"]["NodeRole"] | unknown);
      /** @description Its setting for encryption between nodes, as reported to the answering node: `off` (plaintext only), `allow` or `require`; null if not reported yet. */
      tls: (string | null) & (components["schemas"]["Encryption"] | unknown);
      /** @description Its checks that do not succeed, by name, as reported to the answering node. Its own `/health` shows all checks. */
      troubles: {
        [key: string]: components["schemas"]["Check"];
      };
      /** @description Its software version. */
      version: string;
    };
    /**
     * @description The state of a saga that has not ended.
     * @enum {string}
     */
    OpenSagaStatus: "running" | "compensating" | "stuck";
    /**
     * @description What a replay does with a dead letter that would arrive after newer messages of its ordering key.
     * @enum {string}
     */
    OutOfOrder: "send" | "skip";
    /**
     * @description What the relays of a service report about its outbox table.
     * @enum {string}
     */
    OutboxStatus: "working" | "stopped" | "stuck" | "failing" | "shared" | "silent";
    /** @description What the relays of a service report about its table `hub_outgoing`. */
    OutboxView: {
      /** @description Whether the status is that of a bridge to RabbitMQ, which reports like a relay. */
      bridge: boolean;
      /** @description The status and what to do, in one sentence. */
      explanation: string;
      /**
       * Format: int32
       * @description The age of the first row at the time of the report.
       */
      oldest_seconds: number;
      /**
       * Format: int32
       * @description Those of them that the hub has refused.
       */
      refused_rows: number;
      /** @description How many relays run. */
      relays: number;
      /**
       * Format: int32
       * @description The rows that wait, up to 10,000. With several tables, the figures are those of the worst.
       */
      rows: number;
      /**
       * Format: date-time
       * @description Since when the status holds, if that is known.
       */
      since?: string | null;
      /** @description All but `working` and `stopped` need an operator. */
      status: string & (components["schemas"]["OutboxStatus"] | unknown);
    };
    /** @description The outcome, for a participant that asks for it. */
    OutcomeView: {
      /**
       * Format: date-time
       * @description When it was decided.
       */
      decided_at?: string | null;
      /**
       * Format: int64
       * @description Log entry of the decision; also sent to participants as `Hub-Tx-Decision-Index`.
       */
      decision_index?: number | null;
      /**
       * Format: uuid
       * @description The transaction.
       */
      id: string;
      /** @description `committed` or `aborted`, which is final; null while there is no decision: wait, and ask again. */
      outcome: (string | null) & (components["schemas"]["TransactionOutcome"] | unknown);
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
    };
    /**
     * @description What happens if a run is due while the last message is open.
     * @enum {string}
     */
    OverlapPolicy: "allow" | "skip";
    /** @description The whole hub at a glance. */
    OverviewView: {
      /** @description What is wrong, the worst first; at most 100. */
      findings: components["schemas"]["Finding"][];
      /** @description How many findings there are. */
      findings_total: number;
      messages?: components["schemas"]["MessageCounts"] | null;
      /** @description Messages accepted and delivered in each minute of the last hour, oldest first. It begins when the answering node started. */
      minutes: components["schemas"]["MinuteView"][];
      /** @description Registered services. */
      services: number;
    };
    /**
     * @description What a participant answers.
     * @example {
     *       "state": "prepared"
     *     }
     */
    ParticipantAnswer: {
      /** @description Why it refuses. `stale_epoch` refuses the call of a former leader. */
      reason?: string | null;
      /** @description What it has done. Without it, the status code alone counts. */
      state?: (string | null) & (components["schemas"]["ParticipantState"] | unknown);
    };
    /**
     * @description What the hub asks of a participant.
     * @example {
     *       "branch": "bank",
     *       "metadata": {
     *         "order": 7
     *       },
     *       "own_metadata": {
     *         "account": "ada",
     *         "amount": -5
     *       },
     *       "phase": "prepare",
     *       "transaction_id": "01a32c73-f50e-872a-9309-a0ae352b5666"
     *     }
     */
    ParticipantCall: {
      /** @description Your part of it. */
      branch: string;
      /** @description What all participants are told. */
      metadata: {
        [key: string]: unknown;
      };
      /** @description What only you are told. */
      own_metadata?: {
        [key: string]: unknown;
      };
      /** @description `prepare`, `commit` or `abort`. */
      phase: string & (components["schemas"]["ParticipantPhase"] | unknown);
      /**
       * Format: uuid
       * @description The transaction.
       */
      transaction_id: string;
    };
    /**
     * @description A participant, and how to call it.
     * @example {
     *       "service": "demo"
     *     }
     */
    ParticipantInput: {
      /** @description Id of its branch, unique within the transaction; default: the service's name. */
      id?: string | null;
      /** @description Only this participant is told it, as `own_metadata`; at most 16 KiB. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description Overrides the path that the service registered. */
      path?: string | null;
      /** @description Whether it only reads. It then gets no further calls after its vote; default false. */
      read_only?: boolean | null;
      /** @description A registered service. It may move or restart during the transaction. */
      service: string;
      /**
       * Format: int32
       * @description Timeout of one call, in milliseconds.
       */
      timeout_ms?: number | null;
    };
    /**
     * @description A participant, or only the name of its service.
     * @example {
     *       "service": "demo"
     *     }
     */
    ParticipantOrNameInput: components["schemas"]["ParticipantInput"] | string;
    /**
     * @description What a participant is asked to do.
     * @enum {string}
     */
    ParticipantPhase: "prepare" | "commit" | "abort";
    /**
     * @description What a participant has done.
     * @enum {string}
     */
    ParticipantState: "working" | "prepared" | "read_only" | "committed" | "aborted";
    /**
     * @description Why deliveries to a service are paused.
     * @enum {string}
     */
    PauseReason: "asked" | "gone";
    /** @description Who paused all transactions, and since when. */
    PauseView: {
      /** @description The operator, or the command that recovered the cluster. */
      by: string;
      /**
       * Format: date-time
       * @description Since when.
       */
      since: string;
    };
    /** @description Whether transactions are paused. */
    PausedView: {
      /** @description While true, participants are not called, and no transaction times out. */
      paused: boolean;
    };
    /**
     * @description Whether participants and messages have followed a decision.
     * @enum {string}
     */
    Phase2: "done" | "pending" | "split";
    /** @description All participants voted yes. */
    PreparedView: {
      /**
       * Format: date-time
       * @description Commit before this time, or the transaction is rolled back; null if it is already committed.
       */
      expires_at: string | null;
      /**
       * Format: uuid
       * @description The transaction.
       */
      id: string;
      /** @description Always true: if the transaction cannot commit, the answer is a problem. */
      prepared: boolean;
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
    };
    /** @description The one delivery that a half-open breaker lets through. */
    ProbeView: {
      /**
       * Format: date-time
       * @description When the node was allowed to send it.
       */
      granted_at: string;
      /**
       * Format: date-time
       * @description When its lease ends, whether or not a result was reported.
       */
      lease_until: string;
      /**
       * Format: int64
       * @description The node that may send it.
       */
      node_id: number;
    };
    /** @description A problem as it is written. */
    Problem: {
      /** @description Which bound of the target's backlog is reached: `count`, `bytes`, `age` or `scheduled`. */
      bound?: (string | null) & (components["schemas"]["BacklogBound"] | unknown);
      /**
       * @description The stable code; `message-hub explain` shows the cause and the solution.
       * @example HUB-1003
       */
      code: string;
      /** @description For a late signal: the service that gets the compensation of the step. Absent if nobody does, or if the token cannot send as that service. */
      compensated_by?: string | null;
      /** @description What to do about it, the same for every occurrence of the code. The results of a batch leave it out. */
      cure?: string | null;
      /** @description What happened this time. */
      detail: string;
      /** @description The fields that are wrong: at most the first 20. */
      errors?: components["schemas"]["FieldProblem"][];
      /** @description The path of the request. */
      instance?: string | null;
      /** @description The message that the problem is about. */
      message_id?: string | null;
      /** @description The messages of a batch whose outcome is unknown, in order; null for one that was refused. */
      message_ids?: (string | null)[] | null;
      /** @description The state of the message that did not allow the change. */
      message_status?: (string | null) & (components["schemas"]["MessageStatus"] | unknown);
      /** @description `unknown`: the request may or may not have taken effect. For a transaction: `committed` or `aborted`, once it is decided. */
      outcome?: (string | null) & (components["schemas"]["RequestOutcome"] | unknown);
      /** @description False: the transaction should have been prepared or committed, but was rolled back. */
      prepared?: boolean | null;
      /** @description The result for each message of a batch. */
      results?: Record<string, unknown>[] | null;
      /**
       * Format: int64
       * @description Milliseconds after which a retry may succeed; also sent as `Retry-After`.
       */
      retry_after_ms?: number | null;
      /** @description Whether the saga that holds the key compensates, or may be about to. The key is then soon free. */
      saga_compensating?: boolean;
      /** @description Whether the saga that holds the key has the same steps and contents as the request. */
      saga_equal?: boolean;
      /**
       * Format: uuid
       * @description The saga that holds the key, or that has refused the signal.
       */
      saga_id?: string | null;
      /** @description For a saga that is not shown: whether one with this id is open. Until it is not, a participant must keep its records. */
      saga_open?: boolean | null;
      /** @description Its state. */
      saga_status?: (string | null) & (components["schemas"]["SagaStatus"] | unknown);
      /**
       * Format: int32
       * @description The HTTP status.
       * @example 422
       */
      status: number;
      /** @description The same for every occurrence of the code. */
      title: string;
      /** @description Identifies this request in the log. */
      trace_id?: string | null;
      /**
       * Format: uuid
       * @description The transaction that the problem is about.
       */
      transaction_id?: string | null;
      /** @description The current state of the transaction. */
      transaction_status?: (string | null) & (components["schemas"]["TransactionStatus"] | unknown);
      /**
       * @description A URN that ends in the code.
       * @example urn:message-hub:problem:HUB-1003
       */
      type: string;
      /**
       * @description The limits that were exceeded, as named in `RateLimit-Policy`.
       * @example [
       *       "caller"
       *     ]
       */
      "violated-policies"?: string[];
      /** @description The participants' votes, if they are the cause. */
      votes?: components["schemas"]["BranchVote"][];
    };
    /** @description Whether a node can be stopped. */
    QuorumView: {
      /** @description Why. */
      reason: string;
      /** @description Whether the cluster would keep its majority. */
      safe: boolean;
    };
    /**
     * @description How many messages to receive, and for how long.
     * @example {
     *       "lease_seconds": 60,
     *       "max": 10,
     *       "wait_seconds": 0
     *     }
     */
    ReceiveInput: {
      /**
       * Format: int32
       * @description Most further messages, which may wait for a moment until a handler is free; default 0. They follow the first `max`, and the hub gives only such as can afford to lose a retry in your crash.
       */
      ahead?: number | null;
      /**
       * Format: int32
       * @description How long no other consumer gets them; default 30. `extend` gives more time.
       */
      lease_seconds?: number | null;
      /**
       * Format: int32
       * @description Most messages to start at once; default 1. A response has at most 16 MiB of content and metadata.
       */
      max?: number | null;
      /** @description What became of earlier messages. The hub stores these first, and then does not wait. */
      results?: components["schemas"]["ResultInput"][] | null;
      /**
       * Format: int32
       * @description How long to wait for the first message; default 0. A call with `results` or `max` 0 never waits.
       */
      wait_seconds?: number | null;
    };
    /** @description The messages that a consumer has received. */
    ReceivedBatch: {
      /** @description Empty if no message became due in time. */
      messages: components["schemas"]["ReceivedMessage"][];
      /** @description One for each of the request's `results`, in order. */
      results?: components["schemas"]["AckBatchItem"][];
    };
    /** @description A message under a lease: the body that a push would send, with the end of the lease. */
    ReceivedMessage: {
      /**
       * Format: int32
       * @description The number of the attempt, from 1. `nack` and `extend` need it.
       */
      attempt: number;
      /** @description Unchanged, as sent. */
      content: unknown;
      /**
       * Format: date-time
       * @description When the hub accepted it.
       */
      created_at: string;
      /**
       * Format: uuid
       * @description Its id, the same on every attempt.
       */
      id: string;
      /**
       * Format: uuid
       * @description Only for the step of a saga, and its end message: drop repeats by this instead of the id. It stays the same when the saga sends the message again under a new id.
       */
      idempotency_key?: string | null;
      /**
       * Format: date-time
       * @description Without an ack by then, the message is due again.
       */
      lease_until: string;
      /** @description Its type. */
      message_type: string;
      /** @description Unchanged, as sent; `{}` if there was none. */
      metadata: {
        [key: string]: unknown;
      };
      /** @description Its ordering key, if it has one. */
      ordering_key?: string | null;
      /**
       * Format: uuid
       * @description The id of that publication, the same for all subscribers.
       */
      publication_id?: string | null;
      saga?: components["schemas"]["SagaContext"] | null;
      schedule?: components["schemas"]["ScheduleOrigin"] | null;
      /** @description The service that sent it. */
      sender_service: string;
      /**
       * Format: int32
       * @description How often it was snoozed, if it was. Only a snooze changes it.
       */
      snoozes?: number | null;
      /** @description Your service. */
      target_service: string;
      /** @description On whose behalf it is sent. */
      tenant?: string | null;
      /** @description The topic, if this is a copy of a publication. */
      topic?: string | null;
      /** @description The trace that it belongs to, as in the header of a push. */
      traceparent?: string | null;
      /** @description The state of that trace, as in the header of a push. */
      tracestate?: string | null;
    };
    /** @description A service that was registered or updated. */
    RegisteredView: {
      /**
       * Format: int64
       * @description Its revision, for `If-Match`.
       */
      revision: number;
      /**
       * @description Signs its deliveries (Standard Webhooks). Shown only in this answer, and only if the hub made it for a new service.
       * @example whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw
       */
      secret?: string | null;
      /** @description The service as it is now. */
      service: components["schemas"]["ServiceView"];
      /** @description One sentence for each setting that was accepted, but cannot take effect. */
      warnings?: string[];
    };
    /**
     * @description A service to register, or to update. `{"name", "url"}` is enough.
     * @example {
     *       "name": "inventory",
     *       "url": "http://10.0.0.5:9000"
     *     }
     */
    RegistrationInput: {
      breaker?: components["schemas"]["BreakerInput"] | null;
      delivery?: components["schemas"]["DeliveryInput"] | null;
      health_check?: components["schemas"]["HealthCheckInput"] | null;
      /** @description Its instances; those not named here stay as they are. */
      instances?: components["schemas"]["InstanceInput"][];
      /** @description Names the manifest that manages it. If left out, an existing service keeps its label. */
      label?: string | null;
      /** @description The message types it accepts; all if empty. */
      message_types?: string[] | null;
      /** @description Any information for users and tools. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description Its unique name. */
      name: string;
      retry?: components["schemas"]["RetryInput"] | null;
      /** @description Base64 of 24 to 64 bytes, with or without `whsec_` before it. A new service gets this secret instead of a random one. For an existing service, it must be one of its valid secrets. */
      signing_secret?: string | null;
      /** @description Tags for filters. */
      tags?: string[] | null;
      transactions?: components["schemas"]["TransactionsInput"] | null;
      /** @description Short form for a single instance with this URL. */
      url?: string | null;
      /** @description Version of the service, for information. */
      version?: string | null;
    };
    /**
     * @description The state of one relay or bridge. It holds nothing of what the rows say.
     * @example {
     *       "failing_seconds": 0,
     *       "oldest_seconds": 12,
     *       "refused_rows": 1,
     *       "relay_id": "5f0c",
     *       "rows": 3,
     *       "service": "character",
     *       "stopped": false
     *     }
     */
    RelayReportInput: {
      /** @description Whether it is a bridge to RabbitMQ. Its `table_id` then stands for its routes, and it has no rows. */
      bridge?: boolean;
      /**
       * Format: int32
       * @description For how long its rounds have failed.
       */
      failing_seconds: number;
      /**
       * Format: int32
       * @description The age of the first row.
       */
      oldest_seconds: number;
      refusals?: components["schemas"]["BridgeRefusals"] | null;
      /**
       * Format: int32
       * @description Those of them that the hub has refused.
       */
      refused_rows: number;
      /** @description New with each start of the relay; 1 to 100 bytes. */
      relay_id: string;
      /**
       * Format: int32
       * @description The rows in the table. A relay counts up to 10,000.
       */
      rows: number;
      /** @description Tells the table's server from its copies, and may change with a restart; 1 to 100 bytes. */
      server_id?: string | null;
      /** @description The sender of the rows; by default the service of the token. */
      service?: string | null;
      /** @description Whether it was told to stop, and sends no further report. */
      stopped: boolean;
      /** @description The same for all relays of a table; 1 to 100 bytes. Left out until the relay has read the table. */
      table_id?: string | null;
      /**
       * Format: int32
       * @description Those of the refused rows that get no retry.
       */
      unretried_rows?: number;
    };
    /** @description The response to a report. */
    RelayReportView: {
      /** @description Another service whose relay reads the same table. */
      shared_with?: string | null;
    };
    /**
     * @description A lease under which no work was begun.
     * @example {
     *       "attempt": 1
     *     }
     */
    ReleaseInput: {
      /**
       * Format: int32
       * @description The `attempt` of the message as you received it.
       */
      attempt: number;
    };
    /**
     * @description More time for a transaction.
     * @example {
     *       "timeout_seconds": 120
     *     }
     */
    RenewInput: {
      /**
       * Format: int32
       * @description The new timeout, from now on; default: the same as before.
       */
      timeout_seconds?: number | null;
    };
    /** @description A target's response to a message with `keep_reply`. */
    ReplyView: {
      /** @description The body: JSON if it parses, or else a string. Under a content type other than JSON, only an object or an array counts as JSON. Absent if it was longer than 64 KiB, incomplete or not text. */
      body?: unknown;
      /**
       * Format: int32
       * @description The HTTP status. A consumer's ack counts as 200, and its rejection as 422.
       */
      status: number;
    };
    /**
     * @description What is known about the outcome of a request that failed.
     * @enum {string}
     */
    RequestOutcome: "unknown" | "committed" | "aborted";
    /**
     * @description Why to reset a breaker, or to return it to automatic mode.
     * @example {
     *       "reason": "deployed the fix"
     *     }
     */
    ResetInput: {
      /** @description The reason for the audit log, 1 to 200 bytes. */
      reason?: string | null;
    };
    /**
     * @description How a branch was resolved by hand.
     * @example {
     *       "note": "booked the refund in the ledger, ticket 4711"
     *     }
     */
    ResolveInput: {
      /** @description A note for the audit log, 1 to 200 bytes. */
      note: string;
    };
    /**
     * @description Why an instance gets no calls for a while.
     * @enum {string}
     */
    RestReason: "retry_after" | "hub_fault";
    /** @description An instance to which a node sends nothing for a while, although the instance may be healthy. */
    RestView: {
      /** @description The instance. */
      instance: string;
      /** @description `retry_after`: the instance asked for a pause. `hub_fault`: the node could not call it because of a fault of its own. */
      reason: string & (components["schemas"]["RestReason"] | unknown);
      /**
       * Format: date-time
       * @description Until when.
       */
      until: string;
    };
    /** @description A subscription whose service has an enforced rule for senders, while its topic has none. */
    RestrictedSubscription: {
      /** @description The subscriber. */
      service: string;
      /** @description The topic. */
      topic: string;
    };
    /**
     * @description What a consumer does with a message. `release`: it has not begun the work.
     * @enum {string}
     */
    ResultAction: "ack" | "nack" | "release";
    /** @description An ack, a nack or a release. It has only the fields of its action, which mean what they do in that call. */
    ResultInput: {
      /** @description What to do with it. */
      action: components["schemas"]["ResultAction"];
      /**
       * Format: int32
       * @description The `attempt` of the message as you received it.
       */
      attempt: number;
      /**
       * Format: int32
       * @description For a nack: the time until the retry.
       */
      delay_seconds?: number | null;
      /**
       * Format: uuid
       * @description The message.
       */
      id: string;
      /** @description For a nack: what went wrong. */
      reason?: string | null;
      /** @description For a nack: no retry can succeed. */
      reject?: boolean | null;
      /** @description For an ack: any JSON of at most 64 KiB. */
      reply?: unknown;
      /** @description For an ack: the work has a result that cannot be sent. */
      reply_dropped?: boolean | null;
      /** @description For a nack: the delay uses no retry. */
      snooze?: boolean | null;
      /** @description For a nack: what the header `Hub-Unreadable` says. */
      unreadable?: components["schemas"]["UnreadablePart"] | null;
    };
    /** @description The result of resuming a cluster. */
    ResumeView: {
      /** @description True if this call ended the finding `data_loss`. */
      data_loss_acknowledged?: boolean;
      /** @description Whether this call resumed the cluster. */
      resumed: boolean;
      /** @description Whether transactions are still paused. To resume them, call `POST /transactions/resume`. */
      transactions_paused: boolean;
    };
    /** @description How failed deliveries are retried. The delay is `uniform(0, min(cap, base·2^n))`. */
    RetryInput: {
      /**
       * Format: int32
       * @description First step in milliseconds; default 1,000.
       */
      base_ms?: number | null;
      /**
       * Format: int32
       * @description Longest step in milliseconds; default 1 h.
       */
      cap_ms?: number | null;
      /**
       * Format: int32
       * @description Retries after the first attempt; default `MAX_RETRIES`.
       */
      max_retries?: number | null;
      /** @description Status codes (300 to 599) that make a dead letter at once. */
      never_on?: number[] | null;
      /** @description Additional status codes (300 to 499) that are retried. */
      retry_on?: number[] | null;
    };
    /** @description How failed deliveries are retried. */
    RetryView: {
      /**
       * Format: int32
       * @description First step in milliseconds.
       */
      base_ms: number;
      /**
       * Format: int32
       * @description Longest step in milliseconds.
       */
      cap_ms: number;
      /**
       * Format: int32
       * @description Retries after the first attempt; the hub's setting if absent.
       */
      max_retries?: number | null;
      /** @description Status codes that make a dead letter at once. */
      never_on: number[];
      /** @description Additional status codes that are retried. */
      retry_on: number[];
    };
    /**
     * @description What to revoke: exactly one of the two.
     * @example {
     *       "subject": "leaked-service"
     *     }
     */
    RevocationInput: {
      /** @description All tokens issued until now that have this `sub`, or speak for this service; and all of those without `iat`. For a named issuer: the person's address or name, `ISSUER#SUB`, or the audit log's `actor`. */
      subject?: string | null;
      /** @description The `jti` of one token. */
      token_id?: string | null;
    };
    /** @description A page of revocations, those of subjects first. */
    RevocationPage: {
      /** @description The revocations. */
      items: components["schemas"]["RevocationView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /** @description A revocation. */
    RevocationView: {
      /** @description By whom. */
      by: string;
      /** @description Why. */
      reason?: string | null;
      /**
       * Format: date-time
       * @description When.
       */
      revoked_at: string;
      /** @description The subject whose earlier tokens are revoked. */
      subject?: string | null;
      /** @description The `jti` of the revoked token. */
      token_id?: string | null;
      /** @description Only when it is made: why it may revoke nothing. */
      warnings?: string[];
    };
    /** @description An instance that may be called. */
    Route: {
      /** @description The result of the checks. */
      health: string & (components["schemas"]["HealthView"] | unknown);
      /** @description The instance. */
      id: string;
      /** @description Its base URL. */
      url: string;
      /**
       * Format: int32
       * @description Its share of the calls.
       */
      weight: number;
    };
    /** @description The instances that may be called. */
    RoutesView: {
      /** @description The instances, healthy ones first. */
      instances: components["schemas"]["Route"][];
      /** @description Whether so few instances look healthy that all are shown. */
      protected: boolean;
      /** @description The service. */
      service: string;
    };
    /**
     * @description Why a saga compensates.
     * @enum {string}
     */
    SagaCause: "rejected" | "failed" | "timeout" | "aborted";
    /** @description What a participant learns about a saga. */
    SagaContext: {
      /** @description The steps whose reply the saga does not have, although there may have been one. Absent if empty. */
      dropped_replies?: string[];
      /**
       * Format: uuid
       * @description The saga.
       */
      id: string;
      /** @description Whether to do the step, or to undo it. */
      phase: string & (components["schemas"]["SagaPhase"] | unknown);
      /** @description The replies to the actions that are done, by step. Null stands for one that is empty, or is named in `dropped_replies`. */
      replies: {
        [key: string]: unknown;
      };
      /** @description The values of the signals so far, by step. Only in a saga of which a step waits. */
      signals?: {
        [key: string]: unknown;
      } | null;
      /** @description The name of the step. */
      step: string;
      /** @description Whether this step waits for a signal. Its compensation must then keep a late signal from taking effect. */
      waits?: boolean;
    };
    /** @description The content of the message that announces the end of a saga. */
    SagaEnd: {
      /** @description Why it has compensated; null if it is completed. */
      cause: (string | null) & (components["schemas"]["SagaCause"] | unknown);
      /** @description `on_end.context`, or null. */
      context: unknown;
      /** @description The steps whose reply the saga does not have, although there may have been one. Their entry in `replies` is null. Absent if empty. */
      dropped_replies?: string[];
      /** @description The step whose action did not succeed, or that lacks its signal; null if there is none. */
      failed_step: string | null;
      /** @description The response or the signal's reason that has rejected that step, or null. */
      rejection: unknown;
      /** @description The replies to the actions that succeeded, by step, even if they were compensated. */
      replies: {
        [key: string]: unknown;
      };
      /**
       * Format: uuid
       * @description The saga.
       */
      saga_id: string;
      /** @description The values of the signals, by step. Only in a saga of which a step waits. */
      signals?: {
        [key: string]: unknown;
      };
      /** @description `completed` or `compensated`. */
      status: string & (components["schemas"]["SagaStatus"] | unknown);
    };
    /** @description The message that the sender service gets once the saga is completed or compensated. Its content is a `SagaEnd`. */
    SagaEndInput: {
      /** @description Any JSON that the handler needs, such as the id of an order. */
      context?: unknown;
      /** @description Type of the message. */
      message_type: string;
    };
    /**
     * @description The step whose wait is to end.
     * @example {
     *       "step": "approve"
     *     }
     */
    SagaExpireInput: {
      /** @description Its name. */
      step: string;
    };
    /**
     * @description A saga to start. The whole body has at most 64 KiB.
     * @example {
     *       "steps": [
     *         {
     *           "action": {
     *             "content": {
     *               "item": "lamp"
     *             },
     *             "message_type": "stock.reserve"
     *           },
     *           "compensation": {
     *             "content": {
     *               "item": "lamp"
     *             },
     *             "message_type": "stock.release"
     *           },
     *           "name": "reserve",
     *           "target_service": "demo"
     *         }
     *       ],
     *       "timeout_seconds": 300
     *     }
     */
    SagaInput: {
      /** @description Its name among the sagas of its sender, such as `order-7`. A key starts another saga only after its last one was compensated. */
      key?: string | null;
      on_end?: components["schemas"]["SagaEndInput"] | null;
      /** @description The sender of its messages: the token's own service, which is also the default. */
      sender_service?: string | null;
      /** @description The steps, in order. */
      steps: components["schemas"]["SagaStepInput"][];
      /** @description The tenant of all its messages. */
      tenant?: string | null;
      /**
       * Format: int32
       * @description The time for all actions before the pivot; default 300. After that, the saga compensates. Waits do not count.
       */
      timeout_seconds?: number | null;
    };
    /** @description A saga in a list. */
    SagaItem: {
      /** @description Why it compensates, or has compensated. */
      cause?: (string | null) & (components["schemas"]["SagaCause"] | unknown);
      /**
       * Format: date-time
       * @description When it started.
       */
      created_at: string;
      /**
       * Format: date-time
       * @description When it ended.
       */
      ended_at?: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description The idempotency key that it was started with. */
      idempotency_key?: string | null;
      /** @description Its name among the sagas of that service. */
      key?: string | null;
      /** @description The subject of the token that started it. */
      owner: string;
      /** @description The service in whose name it runs. */
      sender_service?: string;
      /** @description Its state. */
      status: string & (components["schemas"]["SagaStatus"] | unknown);
      /** @description The step at which it is, or at which it ended. */
      step: string;
      /** @description Why it is stuck. */
      stuck_reason?: (string | null) & (components["schemas"]["SagaStuckReason"] | unknown);
      /** @description The participant of that step. */
      target_service: string;
      /**
       * Format: date-time
       * @description When it last moved, became stuck, or ended.
       */
      updated_at: string;
      /**
       * Format: date-time
       * @description When its wait times out, while it waits for a signal.
       */
      waiting_until?: string | null;
    };
    /**
     * @description Names the newest saga that a service has started with a key.
     * @example {
     *       "key": "order-7"
     *     }
     */
    SagaKeyInput: {
      /** @description The saga's key. */
      key: string;
      /** @description The saga's sender; default: the token's own service. */
      sender_service?: string | null;
    };
    /** @description The action or the compensation of a step. The fields are those of any message. */
    SagaMessageInput: {
      /** @description Any JSON. */
      content: unknown;
      /**
       * Format: int32
       * @description Retries after the first attempt; default: the service's setting, or else the hub's.
       */
      max_retries?: number | null;
      /** @description Type of the message. */
      message_type: string;
      /** @description Without a `correlation_id`, the message gets `saga:ID`. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /**
       * Format: int32
       * @description Messages with higher priority go first within a target; default 4.
       */
      priority?: number | null;
    };
    /**
     * @description How a saga's message has ended. `not_sent`: it never arrived. `failed`: it may have.
     * @enum {string}
     */
    SagaMessageOutcome: "delivered" | "rejected" | "not_sent" | "failed";
    /** @description A message of a saga. The saga keeps this much after the message is deleted. */
    SagaMessageView: {
      /** @description Its content. Contents and replies are hidden, unless the caller started the saga, manages its sender, or has `messages:admin`. For a saga with a key, any token of its sender sees them. */
      content?: unknown;
      /**
       * Format: date-time
       * @description When the saga decided to send it.
       */
      created_at: string;
      /** @description Why it was not delivered, or why its reply is not kept. */
      error_message?: string | null;
      /**
       * Format: uuid
       * @description Its id. The store has the newest message a moment after the saga shows it.
       */
      id: string;
      /** @description Its type. */
      message_type: string;
      /** @description Its place among all messages of the saga, from 1. */
      number: number;
      /** @description How it has ended. */
      outcome?: (string | null) & (components["schemas"]["SagaMessageOutcome"] | unknown);
      /** @description Whether it does the step, or undoes it. */
      phase: string & (components["schemas"]["SagaPhase"] | unknown);
      /** @description The response that has accepted or rejected it. */
      reply?: unknown;
      resolution?: components["schemas"]["SagaResolutionView"] | null;
    };
    /** @description The step of a saga that a message belongs to. */
    SagaOrigin: {
      /**
       * Format: uuid
       * @description The saga.
       */
      id: string;
      /** @description Whether the message does the step, or undoes it. */
      phase: string & (components["schemas"]["SagaPhase"] | unknown);
      /** @description The name of the step. */
      step: string;
    };
    /** @description A page of sagas. */
    SagaPage: {
      /** @description The sagas. */
      items: components["schemas"]["SagaItem"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
      /**
       * Format: date-time
       * @description Present if the search ran out of time before the page was full: it has covered the sagas that started since this time. It goes on at `next_cursor`.
       */
      searched_to?: string | null;
    };
    /**
     * @description Whether a message does a step of a saga, or undoes it.
     * @enum {string}
     */
    SagaPhase: "action" | "compensation";
    /**
     * @description An operator's word on a stuck step.
     * @enum {string}
     */
    SagaResolution: "done" | "failed";
    /** @description An operator's decision about a stuck saga. */
    SagaResolutionView: {
      /** @description The operator. */
      by: string;
      /** @description What the operator has done or found. */
      note: string;
      /** @description `done` or `failed`. */
      outcome: string & (components["schemas"]["SagaResolution"] | unknown);
    };
    /**
     * @description What an operator has found, or done by hand.
     * @example {
     *       "note": "refunded by bank transfer",
     *       "outcome": "done"
     *     }
     */
    SagaResolveInput: {
      /** @description What you have done or found, in at most 200 bytes. */
      note: string;
      /** @description `done`: the work of the stuck action or compensation is done. `failed`, only for the pivot: it has not happened. */
      outcome: components["schemas"]["SagaResolution"];
      /** @description If set, the call is refused unless the saga is stuck at this step. */
      step?: string | null;
    };
    /**
     * @description What an operator has checked before a retry.
     * @example {
     *       "nothing_undone": true
     *     }
     */
    SagaRetryInput: {
      /** @description Confirms that no participant has compensated a step. Required if a restore has stopped a saga that has a compensation, before or at its pivot. */
      nothing_undone?: boolean;
    };
    /**
     * @description A signal for the newest saga with a key.
     * @example {
     *       "key": "order-7",
     *       "step": "approve",
     *       "value": {
     *         "by": "ada"
     *       }
     *     }
     */
    SagaSignalByKeyInput: {
      /** @description The saga's key. */
      key: string;
      /** @description A reason, in place of `value`: the saga compensates. */
      reject?: string | null;
      /** @description The saga's sender; default: the token's own service. */
      sender_service?: string | null;
      /** @description The name of the step. */
      step: string;
      /** @description Any JSON of at most 4 KiB; default null. Later steps, compensations and the end message get it in `signals`. */
      value?: unknown;
    };
    /**
     * @description A signal for a step that waits.
     * @example {
     *       "step": "pay",
     *       "value": {
     *         "charge": "ch_1"
     *       }
     *     }
     */
    SagaSignalInput: {
      /** @description A reason, in place of `value`: the saga compensates. */
      reject?: string | null;
      /** @description The name of the step. */
      step: string;
      /** @description Any JSON of at most 4 KiB; default null. Later steps, compensations and the end message get it in `signals`. */
      value?: unknown;
    };
    /** @description A signal for a step. */
    SagaSignalView: {
      /** @description The caller that sent it. */
      by: string;
      /**
       * Format: date-time
       * @description When it arrived.
       */
      received_at: string;
      /** @description The reason, if it rejects the step. Hidden likewise. */
      reject?: string | null;
      /** @description Whether it rejects the step. */
      rejects: boolean;
      /** @description Its value. Hidden like the contents of messages. */
      value?: unknown;
    };
    /**
     * @description The state of a saga.
     * @enum {string}
     */
    SagaStatus: "running" | "compensating" | "stuck" | "completed" | "compensated";
    /**
     * @description The state of a saga, or `ended` for both final states.
     * @enum {string}
     */
    SagaStatusFilter: "running" | "compensating" | "stuck" | "completed" | "compensated" | "ended";
    /** @description A step of a saga. It needs an `action`, a `wait`, or both. */
    SagaStepInput: {
      action?: components["schemas"]["SagaMessageInput"] | null;
      compensation?: components["schemas"]["SagaMessageInput"] | null;
      /** @description Its name, unique within the saga. */
      name: string;
      /** @description The step cannot be undone: once it is done, the saga only goes forward. At most one step is the pivot. If a saga has a compensation and names no pivot, a single action after its last compensation or wait is the pivot, unless it says `false`. Of several such actions, one must say `true`, or all `false`. */
      pivot?: boolean | null;
      /** @description The participant: a registered service. Required with `action`, and not allowed without it. */
      target_service?: string | null;
      wait?: components["schemas"]["SagaWaitInput"] | null;
    };
    /**
     * @description The state of a saga's step.
     * @enum {string}
     */
    SagaStepStatus:
      | "pending"
      | "running"
      | "waiting"
      | "done"
      | "rejected"
      | "failed"
      | "compensating"
      | "compensated"
      | "stuck"
      | "skipped";
    /** @description A step of a saga. */
    SagaStepView: {
      /** @description The message type of its action, if it has one. */
      action_type?: string;
      /** @description That of its compensation, if it has one. */
      compensation_type?: string | null;
      late_signal?: components["schemas"]["SagaSignalView"] | null;
      /** @description The messages that the saga has sent for it, oldest first. */
      messages: components["schemas"]["SagaMessageView"][];
      /** @description Its name. */
      name: string;
      /** @description Whether it is the pivot, as named at the start or inferred then. */
      pivot: boolean;
      /** @description The response that has accepted or rejected its action. Null if there is none, or it is empty, not kept, or hidden. */
      reply: unknown;
      signal?: components["schemas"]["SagaSignalView"] | null;
      /** @description Its state. */
      status: string & (components["schemas"]["SagaStepStatus"] | unknown);
      /** @description The participant. For a step without an action, the saga's sender. */
      target_service: string;
      wait?: components["schemas"]["SagaWaitView"] | null;
    };
    /**
     * @description Why a saga needs an operator.
     * @enum {string}
     */
    SagaStuckReason: "pivot_unknown" | "action_failed" | "compensation_failed" | "restored";
    /** @description A saga. */
    SagaView: {
      /** @description Whether an abort can change its course. At the pivot, it does only if that has had no attempt. */
      abortable: boolean;
      /** @description Why it compensates, or is about to. */
      cause?: (string | null) & (components["schemas"]["SagaCause"] | unknown);
      /**
       * Format: date-time
       * @description When it started.
       */
      created_at: string;
      /**
       * Format: uuid
       * @description The id of that message. The store has it a moment after the saga has ended.
       */
      end_message_id?: string | null;
      /** @description The type of the message that announces its end, if it has asked for one. */
      end_message_type?: string | null;
      /**
       * Format: date-time
       * @description When it ended.
       */
      ended_at?: string | null;
      /**
       * Format: date-time
       * @description When its contents and replies were erased.
       */
      erased_at?: string | null;
      /**
       * Format: date-time
       * @description When its time runs out, while the timeout applies. That of a wait is in `waiting_for`.
       */
      expires_at?: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description The idempotency key that it was started with. */
      idempotency_key?: string | null;
      /** @description Its name among the sagas of that service. */
      key?: string | null;
      /** @description The subject of the token that started it. */
      owner: string;
      /** @description The service in whose name it runs. */
      sender_service?: string;
      /** @description Its state. `completed` and `compensated` are final. */
      status: string & (components["schemas"]["SagaStatus"] | unknown);
      /** @description The step at which it is, until it has ended. */
      step?: string | null;
      /** @description Its steps, in order. */
      steps: components["schemas"]["SagaStepView"][];
      /** @description Why it is stuck. */
      stuck_reason?: (string | null) & (components["schemas"]["SagaStuckReason"] | unknown);
      waiting_for?: components["schemas"]["WaitingFor"] | null;
      /** @description Whether it was open during a restore. An abort then needs an operator. */
      was_restored?: boolean;
    };
    /** @description The wait of a step for its signal. */
    SagaWaitInput: {
      /**
       * Format: int32
       * @description Counted from the success of the action, or from when a step without one is reached. After that, the saga compensates.
       */
      timeout_seconds: number;
    };
    /** @description The wait of a step for its signal. */
    SagaWaitView: {
      /**
       * Format: date-time
       * @description When it began. Absent until then, and if the signal came early.
       */
      began_at?: string | null;
      /** @description Whether its timeout has ended it. */
      timed_out?: boolean;
      /**
       * Format: int32
       * @description How long it may take.
       */
      timeout_seconds: number;
      /**
       * Format: date-time
       * @description When it times out, while the saga waits.
       */
      until?: string | null;
    };
    /** @description A run that a caller has started. */
    ScheduleFiredView: {
      /**
       * Format: uuid
       * @description Its message.
       */
      message_id: string;
    };
    /**
     * @description A schedule. It needs either `cron` or `every_seconds`.
     * @example {
     *       "cron": "30 2 * * *",
     *       "message": {
     *         "content": {},
     *         "message_type": "report.build",
     *         "target_service": "demo"
     *       },
     *       "time_zone": "Europe/Berlin"
     *     }
     */
    ScheduleInput: {
      /** @description Of the runs that are more than 60 seconds late, `last` sends the newest, and `none` none; default `last`. */
      catch_up?: components["schemas"]["CatchUpPolicy"] | null;
      /** @description Minute, hour, day of month, month and day of week; or `@hourly`, `@daily`, `@weekly`, `@monthly` or `@yearly`. */
      cron?: string | null;
      /** @description Whether it fires by itself. If left out, a new schedule is enabled, and an existing one stays as it is. */
      enabled?: boolean | null;
      /**
       * Format: int32
       * @description It fires at the multiples of this interval since 1970-01-01T00:00:00Z.
       */
      every_seconds?: number | null;
      /** @description Names the manifest that manages it. If left out, an existing schedule keeps its label. */
      label?: string | null;
      /** @description What it sends; at most 64 KiB. */
      message: components["schemas"]["ScheduleMessage"];
      /** @description `skip` leaves a run out while an earlier one is open; default `allow`. */
      overlap?: components["schemas"]["OverlapPolicy"] | null;
      /** @description The IANA time zone of `cron`; default `UTC`. */
      time_zone?: string | null;
    };
    /** @description The message of a schedule. The fields are those of any message. */
    ScheduleMessage: {
      /** @description Any JSON. */
      content: unknown;
      /** @description Keep the target's response as the message's `reply`. */
      keep_reply?: boolean | null;
      /**
       * Format: int32
       * @description Retries after the first attempt; default: the service's setting, or else the hub's.
       */
      max_retries?: number | null;
      /** @description Type of the message. */
      message_type: string;
      /** @description Without a `correlation_id`, each message gets `schedule:NAME`. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description With a key, a run waits until the one before it has ended. */
      ordering_key?: string | null;
      /**
       * Format: int32
       * @description Messages with higher priority go first within a target; default 4.
       */
      priority?: number | null;
      /** @description Sending service, to which the schedule belongs. Default: as before, or the token's own. */
      sender_service?: string;
      /** @description Target service. Required, unless there is a `topic`. */
      target_service?: string | null;
      /** @description On whose behalf it is sent. */
      tenant?: string | null;
      /** @description The topic to publish to. */
      topic?: string | null;
      /**
       * Format: int64
       * @description No delivery attempt starts later than this after the run was due.
       */
      ttl_seconds?: number | null;
    };
    /** @description The run of a schedule that has sent a message. */
    ScheduleOrigin: {
      /** @description The schedule. */
      name: string;
      /**
       * Format: date-time
       * @description When the run was due, in the schedule's time zone.
       */
      scheduled_at: string;
    };
    /** @description A page of schedules, sorted by name. */
    SchedulePage: {
      /** @description The schedules. */
      items: components["schemas"]["ScheduleView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /**
     * @description Some fields of a schedule. `null` gives a field back. `cron`, `time_zone` and `every_seconds` have one owner together, and so have the members of `message`.
     * @example {
     *       "cron": "0 4 * * *",
     *       "message": {
     *         "message_type": "report.build",
     *         "target_service": "demo"
     *       }
     *     }
     */
    SchedulePatch: {
      /** @description What happens to runs that are more than 60 seconds late. */
      catch_up?: (string | null) & (components["schemas"]["CatchUpPolicy"] | unknown);
      /** @description A cron expression. The time zone stays unless it is named. */
      cron?: string | null;
      /** @description Whether it fires by itself. */
      enabled?: boolean | null;
      /**
       * Format: int32
       * @description An interval instead of `cron`.
       */
      every_seconds?: number | null;
      /** @description The members of the message that change. Each is replaced whole, and `null` removes one. */
      message?: {
        [key: string]: unknown;
      } | null;
      /** @description Whether a run is sent while an earlier one is open. */
      overlap?: (string | null) & (components["schemas"]["OverlapPolicy"] | unknown);
      /** @description The IANA time zone of `cron`. */
      time_zone?: string | null;
    };
    /** @description A run of a schedule. */
    ScheduleRunView: {
      /**
       * Format: uuid
       * @description Its message.
       */
      message_id: string;
      /**
       * Format: date-time
       * @description When it was due.
       */
      scheduled_at: string;
      /** @description The state of the message, which may lag. Absent if the store does not have it, or does not answer. */
      status?: (string | null) & (components["schemas"]["MessageStatus"] | unknown);
    };
    /** @description A run that was left out. */
    ScheduleSkipView: {
      /** @description Why it was left out. */
      reason: string & (components["schemas"]["SkipReason"] | unknown);
      /**
       * Format: date-time
       * @description When it was due.
       */
      scheduled_at: string;
    };
    /** @description A schedule. Its times have the offset of its time zone. */
    ScheduleView: {
      /** @description What happens to runs that are more than 60 seconds late. */
      catch_up: string & (components["schemas"]["CatchUpPolicy"] | unknown);
      /** @description True if the token may not see what the message says: `content` is null, and `metadata` is left out. */
      contents_hidden?: boolean;
      /** @description Its cron expression. */
      cron?: string | null;
      /** @description True if an operator or a manifest has disabled it. Its sender can then neither enable nor run it. */
      disabled_by_operator?: boolean;
      /** @description Whether it fires by itself. */
      enabled: boolean;
      /**
       * Format: int32
       * @description Its interval.
       */
      every_seconds?: number | null;
      /** @description Names the manifest that manages it. */
      label?: string | null;
      last_run?: components["schemas"]["ScheduleRunView"] | null;
      last_skip?: components["schemas"]["ScheduleSkipView"] | null;
      /** @description What it sends. */
      message: components["schemas"]["ScheduleMessage"];
      /** @description Its name. */
      name: string;
      /** @description The times of the next five runs, in RFC 3339; empty while it is disabled. */
      next_runs: string[];
      /** @description Whether a run is sent while an earlier one is open. */
      overlap: string & (components["schemas"]["OverlapPolicy"] | unknown);
      /** @description By owner: the values that another owner overrides. */
      overridden?: {
        [key: string]: unknown;
      };
      /** @description Who has set `timing` (`cron`, `time_zone` and `every_seconds`), `message`, `overlap`, `catch_up` and `enabled`: `registration`, `manifest` or `operator`. Absent until the upgrade to 0.7 is finished. */
      owners?: {
        [key: string]: string;
      } | null;
      /** @description The time zone of `cron`. */
      time_zone?: string | null;
      /** @description Where `cron` may not mean what it does in other programs, and what another owner overrides of a change. */
      warnings?: string[];
    };
    /**
     * @description The next signing secret.
     * @example {}
     */
    SecretInput: {
      /** @description Base64 of 24 to 64 bytes, with or without `whsec_` before it; a random one if left out. */
      signing_secret?: string | null;
    };
    /** @description A new signing secret. */
    SecretView: {
      /**
       * Format: date-time
       * @description Until when deliveries are also signed with the previous secrets; absent if there were none.
       */
      previous_valid_until?: string | null;
      /**
       * Format: int64
       * @description The service's revision.
       */
      revision: number;
      /**
       * @description The secret. Shown only in this answer.
       * @example whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw
       */
      secret: string;
    };
    /** @description Health of a service and each of its instances. */
    ServiceHealth: {
      /** @description The state of its circuit breaker. Only a service that the hub pushes to has one. */
      breaker?: (string | null) & (components["schemas"]["EffectiveState"] | unknown);
      /** @description Whether it has a health check. If not, `passing` says only that its circuit breaker has not opened. Absent before 0.6. */
      checked?: boolean;
      /** @description The instances. */
      instances: components["schemas"]["InstanceHealth"][];
      /**
       * Format: date-time
       * @description When an attempt last succeeded; absent if no running node remembers one.
       */
      last_delivery_at?: string | null;
      /**
       * Format: date-time
       * @description When an attempt last failed; absent if no running node remembers one.
       */
      last_failure_at?: string | null;
      /**
       * Format: date-time
       * @description When a consumer last asked for messages; absent if no running node remembers that.
       */
      last_poll_at?: string | null;
      pause?: components["schemas"]["ServicePause"] | null;
      /** @description Deliveries are paused. */
      paused: boolean;
      /** @description Whether so few instances look healthy that all are used, except those under maintenance. */
      protected: boolean;
      /** @description The service. */
      service: string;
      /** @description Its health. */
      status: string & (components["schemas"]["ServiceStatus"] | unknown);
    };
    /**
     * @description How a service gets its messages, or that it is a topic.
     * @enum {string}
     */
    ServiceMode: "push" | "pull" | "topic";
    /** @description A page of services, sorted by name. */
    ServicePage: {
      /**
       * Format: int32
       * @description The `delivery.max_concurrency` of a registration that names none.
       */
      default_max_concurrency?: number;
      /** @description The services. */
      items: components["schemas"]["ServiceView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
      /** @description Always true. Without it, `apply` of 0.6 would not claim a manifest's settings. Version 0.8 removes it. */
      records_owners?: boolean;
    };
    /** @description Why deliveries to a service are paused. */
    ServicePause: {
      /** @description Who paused them, or the instance that answered 410. */
      by: string;
      /** @description What they said about it (`Hub-Reason`), or the message that got the 410. */
      comment?: string | null;
      /** @description `asked`: somebody paused them. `gone`: an instance answered 410; they go on when the service registers again. */
      reason: string & (components["schemas"]["PauseReason"] | unknown);
      /**
       * Format: date-time
       * @description Since when.
       */
      since: string;
    };
    /**
     * @description Settings of a service. Each is optional.
     * @example {
     *       "delivery": {
     *         "max_concurrency": 2
     *       }
     *     }
     */
    ServiceSettingsInput: {
      breaker?: components["schemas"]["BreakerInput"] | null;
      delivery?: components["schemas"]["DeliveryInput"] | null;
      health_check?: components["schemas"]["HealthCheckInput"] | null;
      /** @description The message types it accepts; all if empty. */
      message_types?: string[] | null;
      /** @description Any information for users and tools. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      retry?: components["schemas"]["RetryInput"] | null;
      /** @description Tags for filters. */
      tags?: string[] | null;
      transactions?: components["schemas"]["TransactionsInput"] | null;
      /** @description Version of the service, for information. */
      version?: string | null;
    };
    /** @description A service or a topic, and the messages to it. */
    ServiceStats: {
      /**
       * Format: int64
       * @description Its open messages now; null while the store does not answer.
       */
      backlog: number | null;
      /** @description The state of its circuit breaker; absent unless the hub pushes to it. */
      breaker?: (string | null) & (components["schemas"]["EffectiveState"] | unknown);
      /** @description Whether it has a health check. */
      checked: boolean;
      /**
       * Format: int64
       * @description Its dead letters now; null while the store does not answer.
       */
      dead_letters: number | null;
      /** @description True if the name is that of a topic that was deleted. */
      deleted_topic?: boolean;
      /** @description As for a flow, but with the messages of all senders. */
      failing: boolean;
      limited_by?: components["schemas"]["LimitedBy"] | null;
      /** @description `push`, `pull` or `topic`; absent if it is not registered. */
      mode?: string | null;
      /** @description Its name. */
      name: string;
      /**
       * Format: int64
       * @description How long its oldest due message has waited; null if none is due.
       */
      oldest_due_seconds: number | null;
      outbox?: components["schemas"]["OutboxView"] | null;
      /** @description Whether its deliveries are paused. */
      paused: boolean;
      /** @description As for a flow, but with the messages of all senders. */
      severity?: (string | null) & (components["schemas"]["Severity"] | unknown);
      /** @description New messages a second, in up to 16 parts of the period; empty if there were none. */
      sparkline: number[];
      /** @description Its health; absent if it is not registered. */
      status?: (string | null) & (components["schemas"]["ServiceStatus"] | unknown);
      /** @description The whole period. */
      traffic: components["schemas"]["TrafficStats"];
      /**
       * Format: date-time
       * @description Set if it pulls and has due messages, but no consumer holds one or has polled in the last 30 seconds: since when nobody has polled.
       */
      unpolled_since?: string | null;
    };
    /** @description A page of services with their traffic. */
    ServiceStatsPage: {
      /** @description The period, and the nodes that have counted. */
      coverage: components["schemas"]["StatsCoverage"];
      /** @description The services and topics. */
      items: components["schemas"]["ServiceStats"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /**
     * @description Health of a service.
     * @enum {string}
     */
    ServiceStatus: "passing" | "warning" | "critical" | "maintenance";
    /** @description A service. */
    ServiceView: {
      breaker?: components["schemas"]["BreakerSettings"] | null;
      /**
       * Format: date-time
       * @description When it was first registered.
       */
      created_at: string;
      /** @description How messages are delivered. */
      delivery: components["schemas"]["DeliveryView"];
      /** @description How instances are checked. */
      health_check: components["schemas"]["HealthCheckView"];
      /** @description Its instances. */
      instances: components["schemas"]["InstanceView"][];
      /** @description Names the manifest that manages it. */
      label?: string | null;
      /** @description The message types it accepts; all if empty. */
      message_types: string[];
      /** @description Any information for users and tools. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /**
       * @description Its unique name.
       * @example inventory
       */
      name: string;
      /** @description By owner: the values that another owner overrides, in the form of a registration's settings. They apply again when the other unsets its own. */
      overridden?: {
        [key: string]: unknown;
      };
      /** @description Who has set each setting, such as `retry.max_retries`: `registration`, `manifest` or `operator`. Any other has its default, or was set before version 0.6. */
      owners?: {
        [key: string]: string;
      } | null;
      pause?: components["schemas"]["ServicePause"] | null;
      /** @description Whether deliveries are paused. */
      paused: boolean;
      /** @description Whether so few instances look healthy that all are used: the fault may be the hub's. */
      protected: boolean;
      /** @description How failed deliveries are retried. */
      retry: components["schemas"]["RetryView"];
      /**
       * Format: int64
       * @description Log index of its last change; also sent as `ETag`.
       */
      revision: number;
      /** @description Its health: that of its healthiest instances. */
      status: string & (components["schemas"]["ServiceStatus"] | unknown);
      /** @description Tags for filters. */
      tags: string[];
      /** @description How it takes part in transactions. */
      transactions: components["schemas"]["TransactionsView"];
      /**
       * Format: date-time
       * @description When it last changed, apart from its health.
       */
      updated_at: string;
      /** @description Version of the service. */
      version?: string | null;
    };
    /** @description The services that match the filter, at one log index. */
    ServicesWatch: {
      /**
       * Format: int64
       * @description The `index` for the next call; also the `id` of an event.
       */
      index: number;
      /** @description The services, sorted by name. */
      items: components["schemas"]["ServiceView"][];
    };
    /** @description Who calls, and what they may do. */
    SessionView: {
      /** @description All claims of a token from an identity provider. A session has none. */
      claims?: {
        [key: string]: unknown;
      } | null;
      /** @description The grants that its rights come from. */
      grants?: components["schemas"]["GrantView"][];
      /** @description The groups in that token. The session of a person with many groups has only those with a grant. */
      groups?: string[];
      /** @description For a token of a named issuer: that name, `#` and the `sub`. A revocation takes it as a subject. */
      identity?: string | null;
      /** @description Patterns of the services and topics that the caller manages. */
      manages?: string[];
      /** @description The person's address or name, if that token has one. */
      name?: string | null;
      /** @description Whether calls need a token. If they do not, everybody may do everything. */
      needs_token: boolean;
      /** @description Why no grant applies to a token of a named issuer. */
      no_grant_reason?: string | null;
      /** @description The token's scopes. */
      scopes: string[];
      /** @description The service that the caller speaks for; absent if the subject names none. */
      service?: string | null;
      /** @description The subject that owns the caller's idempotency keys, transactions and sagas. */
      subject: string;
      /** @description The token's `jti`, by which it can be revoked. */
      token_id?: string | null;
    };
    /**
     * @description How bad a finding is. Later is worse.
     * @enum {string}
     */
    Severity: "notice" | "warning" | "critical";
    /**
     * @description Why a run was left out.
     * @enum {string}
     */
    SkipReason: "overlap" | "missed" | "denied";
    /** @description A message that is open or a dead letter, or a resend that has led to one. */
    SkippedMessageView: {
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description Its current state. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
    };
    /** @description A participant that did not follow the decision. */
    SplitView: {
      /** @description Its branch. */
      branch: string;
      /**
       * @description In its words, or the class of its answer.
       * @example it had rolled back
       */
      note: string;
      /** @description The service. */
      service: string;
      /** @description `heuristic`: it had decided otherwise on its own. `stuck`: its answers make no sense. */
      state: string & (components["schemas"]["BranchState"] | unknown);
    };
    /**
     * @description A vote for or against opening the breaker.
     * @enum {string}
     */
    StandView: "unhealthy" | "healthy";
    /** @description A restored cluster that has not been resumed yet. */
    StandstillView: {
      /**
       * Format: date-time
       * @description When the backup was taken.
       */
      backup_at: string;
    };
    /** @description The fields of `JobPreview` or `JobView`. The HTTP status says which. */
    StartJobResult: {
      /** @description What it does with each message. */
      action?: string & (components["schemas"]["JobAction"] | unknown);
      /**
       * Format: date-time
       * @description Pass this as `died_before` or `created_before`, so that the job takes nothing that came after this preview.
       */
      cutoff?: string;
      /**
       * Format: int64
       * @description Messages that it has dealt with.
       */
      done?: number;
      /**
       * Format: date-time
       * @description When it ended.
       */
      ended_at?: string | null;
      /** @description Messages that meet the filter, but that the job leaves alone. They are not part of `matched`. */
      excluded?: components["schemas"]["JobExclusion"][];
      /**
       * Format: int64
       * @description Messages that the store refused for good, or that retention deleted before a backfill got to them.
       */
      failed?: number;
      /** @description Which messages it takes. */
      filter?: components["schemas"]["JobFilter"];
      /**
       * Format: date-time
       * @description Set if the filter of a resend reaches further back than the history. Messages that ended before this time are deleted.
       */
      history_since?: string | null;
      /**
       * Format: int64
       * @description Its number.
       */
      id?: number;
      /**
       * Format: int64
       * @description How many messages there were when it began; null until they are counted.
       */
      matched: number | null;
      /** @description Whether there may be more than were counted. */
      more?: boolean;
      /** @description The newest of them, at most ten. */
      newest?: components["schemas"]["MessageView"][];
      /**
       * Format: int64
       * @description For a replay: how many of the matches would arrive after newer messages of their ordering key.
       */
      out_of_order?: number | null;
      /**
       * Format: int32
       * @description Maximum rate.
       */
      rate_per_second?: number;
      /** @description Why. */
      reason?: string | null;
      /**
       * Format: int64
       * @description Messages that it has not gone through; null until they are counted.
       */
      remaining?: number | null;
      /**
       * Format: int64
       * @description How many sagas an erasure takes besides, each with all its messages.
       */
      sagas?: number | null;
      /**
       * Format: int64
       * @description Messages that had changed or expired when their turn came. For an erasure, also those that have not ended.
       */
      skipped?: number;
      /**
       * Format: date-time
       * @description When it began. It skips messages that died later.
       */
      started_at?: string;
      /** @description Who began it. */
      started_by?: string;
      /** @description Its state. A `waiting` job goes on when the backlog of `waiting_for` has room or, if it cancels, when the running attempts at that service have ended. */
      status?: string & (components["schemas"]["JobStatus"] | unknown);
      /** @description Who stopped it. */
      stopped_by?: string | null;
      /** @description The service that gets the copies of a backfill. */
      subscriber?: string | null;
      /** @description The service that it waits for. */
      waiting_for?: string | null;
    };
    /**
     * @description The state of a breaker.
     * @enum {string}
     */
    StateView: "closed" | "open" | "half_open";
    /** @description What statistics cover. */
    StatsCoverage: {
      /**
       * Format: date-time
       * @description Now.
       */
      end: string;
      /** @description All nodes. */
      nodes: components["schemas"]["NodeCoverage"][];
      /**
       * Format: date-time
       * @description The start of the range, or of the node that has run longest if that is later.
       */
      start: string;
      /** @description True if there were more flows or backlogs than a node keeps. The figures of a single service may then be too low. */
      truncated: boolean;
    };
    /** @description One step of a series. */
    StatsPoint: {
      /**
       * Format: int64
       * @description Open messages: the largest sample, or the present number in the last step; null without a sample.
       */
      backlog: number | null;
      /**
       * Format: int32
       * @description The same for its adaptive limit.
       */
      concurrency_limit?: number | null;
      /**
       * Format: int32
       * @description With `service`: its deliveries in flight. The sum of each node's highest sample; a node takes one each second.
       */
      in_flight?: number | null;
      /**
       * Format: double
       * @description Its length. The first and the last step may be shorter than the others.
       */
      seconds: number;
      /**
       * Format: date-time
       * @description When it began.
       */
      start: string;
      /** @description Its messages and attempts. */
      traffic: components["schemas"]["TrafficStats"];
    };
    /** @description The traffic of a period. */
    StatsView: {
      /** @description The period, and the nodes that have counted. */
      coverage: components["schemas"]["StatsCoverage"];
      /** @description What access rules have not allowed, the most frequent first. */
      denials?: components["schemas"]["DenialCount"][];
      /** @description Who sends to whom, with all subscriptions: first those that fail, then the busiest; at most 100. */
      flows: components["schemas"]["FlowStats"][];
      /** @description How many flows there are. */
      flows_total: number;
      /** @description Each minute, or each half hour for `24h`; the oldest first. */
      series: components["schemas"]["StatsPoint"][];
      /** @description The senders and targets in `flows`, by name. */
      services: components["schemas"]["ServiceStats"][];
      /** @description The whole period. A publication and each of its copies are messages of their own. */
      traffic: components["schemas"]["TrafficStats"];
    };
    /** @description One step of a transaction. */
    StepView: {
      /**
       * Format: date-time
       * @description When it happened.
       */
      at: string;
      /** @description The reason, if this step was the decision. */
      reason?: string | null;
      /** @description The state after this step. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
    };
    /** @description The built-in message store of one node. */
    StoreView: {
      /**
       * Format: int64
       * @description The time until it fills the disk, at its growth of the last hour; null if it does not.
       */
      full_in_seconds: number | null;
      /**
       * Format: date-time
       * @description It has every message that has finished since then; null if it has no finished message.
       */
      history_since: string | null;
      /**
       * Format: int64
       * @description How long the idempotency key of a message is remembered.
       */
      key_retention_seconds: number;
      /**
       * Format: int64
       * @description The size above which the oldest finished messages are deleted; null without a limit.
       */
      limit_bytes: number | null;
      /**
       * Format: int64
       * @description The size of its data.
       */
      used_bytes: number;
    };
    /**
     * @description Which publications a subscriber gets. A publication must pass both filters.
     * @example {
     *       "message_types": [
     *         "order.*"
     *       ],
     *       "metadata": {
     *         "region": [
     *           "eu"
     *         ]
     *       }
     *     }
     */
    SubscriptionInput: {
      /** @description Change nothing, and show the subscription as it would be. With `since`, count the publications, too. */
      dry_run?: boolean | null;
      /** @description Names the manifest that manages it. If left out, an existing subscription keeps its label. */
      label?: string | null;
      /** @description Patterns of message types, in which `*` stands for any characters; all types if empty. */
      message_types?: string[];
      /** @description Each named entry of the metadata must have one of the listed values. At most 10 names, with 100 values each. */
      metadata?: {
        [key: string]: string[];
      };
      /**
       * Format: int32
       * @description With `since`: the maximum rate of the backfill; default 1,000.
       */
      rate_per_second?: number | null;
      /**
       * Format: date-time
       * @description Starts a backfill: the subscriber also gets the stored publications that were accepted at this time or later, unless it has had them. Needs the scope `topics:manage`.
       */
      since?: string | null;
    };
    /**
     * @description Some fields of a subscription. `null` gives a field back.
     * @example {
     *       "metadata": {
     *         "region": [
     *           "eu"
     *         ]
     *       }
     *     }
     */
    SubscriptionPatch: {
      /** @description Change nothing, and show the subscription as it would be. With `since`, count the publications, too. */
      dry_run?: boolean | null;
      /** @description Patterns of message types, in which `*` stands for any characters; all types if empty. */
      message_types?: string[] | null;
      /** @description The values that each named entry of the metadata may have. The filters of other names stay. */
      metadata?: {
        [key: string]: string[] | null;
      } | null;
      /**
       * Format: int32
       * @description With `since`: the maximum rate of the backfill; default 1,000.
       */
      rate_per_second?: number | null;
      /**
       * Format: date-time
       * @description Starts a backfill with the filters that apply. Needs the scope `topics:manage`.
       */
      since?: string | null;
      /** @description `true`: the subscription lasts even if the other owners end theirs. It is implied for a new one. */
      subscribed?: boolean | null;
    };
    /** @description The subscription of a service to a topic. */
    SubscriptionView: {
      backfill?: components["schemas"]["BackfillView"] | null;
      /** @description True if the topic's access rule does not allow the subscriber, which then gets no copies. */
      denied?: boolean;
      /**
       * Format: date-time
       * @description Set if the request's `since` reaches further back than the history. Any publications before this time are deleted.
       */
      history_since?: string | null;
      /** @description Names the manifest that manages it. */
      label?: string | null;
      /** @description Patterns of the message types that it gets; all types if empty. */
      message_types: string[];
      /** @description Each named entry of the metadata must have one of the listed values. */
      metadata: {
        [key: string]: string[];
      };
      /** @description By owner: the values that another owner overrides. */
      overridden?: {
        [key: string]: unknown;
      };
      /** @description Who has set `subscribed`, `message_types` and each `metadata.NAME`: `registration`, `manifest` or `operator`. Absent until the upgrade to 0.7 is finished. */
      owners?: {
        [key: string]: string;
      } | null;
      preview?: components["schemas"]["BackfillPreview"] | null;
      /** @description The subscriber. */
      service: string;
      /** @description One sentence for each part of a change that another owner overrides. */
      warnings?: string[];
    };
    /** @description The result of a test message. */
    TestView: {
      attempt?: components["schemas"]["AttemptView"] | null;
      /** @description Why there was no attempt, or what was wrong with it. */
      error?: string | null;
      /** @description The test message. */
      message_id: string;
      /** @description Its state when the wait ended. */
      status: string & (components["schemas"]["MessageStatus"] | unknown);
    };
    /** @description A message, a saga or a transaction. The field that `kind` names has it, and a copy is in `message`. */
    TimelineEntry: {
      /**
       * Format: date-time
       * @description When it began.
       */
      at: string;
      /** @description What it is. */
      kind: string & (components["schemas"]["TimelineKind"] | unknown);
      message?: components["schemas"]["MessageView"] | null;
      saga?: components["schemas"]["SagaItem"] | null;
      transaction?: components["schemas"]["TransactionItem"] | null;
      /**
       * Format: uuid
       * @description The transaction that the message has joined, if that is in the timeline.
       */
      transaction_id?: string | null;
    };
    /**
     * @description What an entry of a timeline is. `copy`: a subscriber's copy of a publication.
     * @enum {string}
     */
    TimelineKind: "transaction" | "saga" | "message" | "copy";
    /** @description Everything with one correlation id. */
    TimelineView: {
      /** @description Oldest first. A saga or a transaction comes before its messages, and a publication before its copies. */
      items: components["schemas"]["TimelineEntry"][];
      /** @description True if older messages may be left out. The list of messages has them all. */
      more_messages: boolean;
      /** @description True if the search for transactions that have ended ran out of time. */
      more_transactions: boolean;
    };
    /**
     * @description A topic to create.
     * @example {
     *       "label": "shop"
     *     }
     */
    TopicInput: {
      /** @description Names the manifest that manages it. If left out, an existing topic keeps its label. */
      label?: string | null;
    };
    /** @description A page of topics, sorted by name. */
    TopicPage: {
      /** @description The topics. */
      items: components["schemas"]["TopicView"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
    };
    /** @description A topic. */
    TopicView: {
      /**
       * Format: date-time
       * @description When it was created.
       */
      created_at: string;
      /** @description Names the manifest that manages it. */
      label?: string | null;
      /** @description Its name, which no service has. */
      name: string;
      /** @description Whether its fan-out is paused. */
      paused: boolean;
      /** @description Its subscriptions, sorted by service. */
      subscriptions: components["schemas"]["SubscriptionView"][];
    };
    /** @description Messages and attempts. */
    TrafficStats: {
      /**
       * Format: int64
       * @description New messages.
       */
      accepted: number;
      /**
       * Format: int64
       * @description Attempts that succeeded.
       */
      delivered: number;
      /**
       * Format: double
       * @description The share of the attempts that failed, 0 to 1; null without attempts.
       */
      error_ratio: number | null;
      /**
       * Format: int64
       * @description Attempts that failed. A lease that expires is not counted.
       */
      failed: number;
      /**
       * Format: double
       * @description The 95th percentile of the attempts' durations, estimated from a histogram, and at most the longest; null without attempts.
       */
      p95_ms: number | null;
      /**
       * Format: double
       * @description New messages a second.
       */
      rate: number;
    };
    /**
     * @description A transaction to begin. Participants and messages may also join later.
     * @example {
     *       "participants": [
     *         {
     *           "service": "demo",
     *           "timeout_ms": 2000
     *         }
     *       ],
     *       "timeout_seconds": 30
     *     }
     */
    TransactionInput: {
      /** @description Messages that travel only if it commits, as for `POST /messages`; at most 1,000. The whole request has at most 4 MiB. */
      messages?: components["schemas"]["MessageInput"][];
      /** @description All participants are told it; at most 4 KiB. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description The participants; at most 100. */
      participants?: components["schemas"]["ParticipantOrNameInput"][];
      /**
       * Format: int32
       * @description How long the transaction may stay active before it is rolled back; default `TRANSACTION_TIMEOUT` (60).
       */
      timeout_seconds?: number | null;
    };
    /** @description A transaction in a list. */
    TransactionItem: {
      /**
       * Format: date-time
       * @description When it began.
       */
      created_at: string;
      /**
       * Format: date-time
       * @description When it times out and is rolled back; null once it is decided.
       */
      expires_at: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description How many messages belong to it. */
      messages: number;
      /** @description `committed` or `aborted`, which is final; null while there is no decision. */
      outcome: (string | null) & (components["schemas"]["TransactionOutcome"] | unknown);
      /** @description The caller that began it: a token's subject. */
      owner: string;
      /** @description The services that take part, in the order in which they joined. */
      participants: string[];
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
      /** @description The branches that did not follow the decision: settle each by hand, then resolve it. */
      stuck: string[];
    };
    /**
     * @description How a transaction begins.
     * @enum {string}
     */
    TransactionMode: "one_shot";
    /**
     * @description The decision on a transaction.
     * @enum {string}
     */
    TransactionOutcome: "committed" | "aborted";
    /** @description A page of transactions, oldest first. */
    TransactionPage: {
      /** @description The transactions. */
      items: components["schemas"]["TransactionItem"][];
      /** @description Where the next page starts; null at the end. */
      next_cursor: string | null;
      pause?: components["schemas"]["PauseView"] | null;
    };
    /**
     * @description The state of a transaction.
     * @enum {string}
     */
    TransactionStatus:
      "active" | "preparing" | "prepared" | "committing" | "committed" | "aborting" | "aborted";
    /**
     * @description The state of a transaction, or `pending` for every state before its end.
     * @enum {string}
     */
    TransactionStatusFilter:
      "active" | "preparing" | "prepared" | "committing" | "committed" | "aborting" | "aborted" | "pending";
    /** @description A transaction, with its history. */
    TransactionView: {
      /**
       * Format: int64
       * @description The term of its last change.
       */
      epoch: number;
      /**
       * Format: date-time
       * @description When it times out and is rolled back; null once it is decided.
       */
      expires_at: string | null;
      /**
       * Format: uuid
       * @description Its id.
       */
      id: string;
      /** @description Messages that are delivered only if it commits. */
      messages: string[];
      /** @description Unchanged, as sent. */
      metadata?: {
        [key: string]: unknown;
      } | null;
      /** @description `committed` or `aborted`, which is final; null while there is no decision. */
      outcome: (string | null) & (components["schemas"]["TransactionOutcome"] | unknown);
      /** @description The caller that began it: a token's subject. */
      owner: string;
      /** @description The participants, in the order in which they joined. */
      participants: components["schemas"]["BranchView"][];
      /** @description Its current state. */
      status: string & (components["schemas"]["TransactionStatus"] | unknown);
      /** @description The history, oldest first. */
      timeline: components["schemas"]["StepView"][];
      /**
       * Format: int32
       * @description How long it may stay active, in seconds, after its start or last renewal.
       */
      timeout_seconds: number;
      /**
       * Format: int64
       * @description Rises when participants or messages join; also sent as `ETag`.
       */
      version: number;
    };
    /**
     * @description How a service takes part in transactions.
     * @example {
     *       "path": "/transactions"
     *     }
     */
    TransactionsInput: {
      /** @description Appended to the instance's URL; `/prepare`, `/commit`, `/abort` and `/status` follow it. Default `/transactions`. Only a service that sets it can vote yes without a `state` in its response. */
      path?: string | null;
    };
    /** @description How a service takes part in transactions. */
    TransactionsView: {
      /** @description Appended to the instance's URL; `/prepare`, `/commit`, `/abort` and `/status` follow it. */
      path: string;
    };
    /**
     * @description Which leadership to hand over.
     * @example {
     *       "group": "control"
     *     }
     */
    TransferInput: {
      /** @description `control` or `messages`. */
      group: components["schemas"]["Group"];
      /**
       * Format: int64
       * @description The new leader; default: the best other voter.
       */
      to?: number | null;
    };
    /** @description A leadership that was handed over. */
    TransferView: {
      /** @description The group. */
      group: string & (components["schemas"]["Group"] | unknown);
      /**
       * Format: int64
       * @description Its new leader.
       */
      leader: number;
    };
    /**
     * @description What a consumer cannot read. `type`: it has no handler. `content`: that does not fit the handler.
     * @enum {string}
     */
    UnreadablePart: "type" | "content";
    /** @description Which versions the nodes may run, and what remains of an upgrade. */
    UpgradeView: {
      /** @description Present while a cluster that began with version 0.1 keeps all dead letters. Finishing the upgrade ends that, even if the two versions are the same. */
      keeps_dead_letters?: boolean;
      /**
       * @description The oldest version that a node may run once the upgrade is finished; the same if there is nothing to finish.
       * @example 0.7.0
       */
      next_oldest_version: string;
      /**
       * @description The oldest version that a node may run. It can read everything that is written.
       * @example 0.6.0
       */
      oldest_version: string;
      /** @description Nodes that run a version older than `next_oldest_version`. The upgrade can be finished when there are none. */
      outdated_nodes: number[];
      /** @description Present until the upgrade to 0.7 is finished. From then on, a copy for one of these subscriptions is a dead letter if the rule of its service does not allow the publisher. */
      restricted_subscriptions?: components["schemas"]["RestrictedSubscription"][];
    };
    /**
     * @description A participant's vote.
     * @enum {string}
     */
    Vote: "prepared" | "read_only" | "no";
    /** @description One node's vote on the target. */
    VoteView: {
      /**
       * Format: date-time
       * @description When the node voted.
       */
      at: string;
      /** @description Why the node votes for opening. */
      cause?: (string | null) & (components["schemas"]["CauseView"] | unknown);
      /** @description The calls behind the vote. */
      counts: components["schemas"]["CountsView"];
      /**
       * Format: int64
       * @description The node.
       */
      node_id: number;
      /**
       * Format: date-time
       * @description The first failure behind a vote for opening, or the newest success behind a vote against it.
       */
      since?: string | null;
      /** @description A vote for or against opening the breaker. */
      stand: string & (components["schemas"]["StandView"] | unknown);
    };
    /**
     * @description What a message or a saga waits for.
     * @enum {string}
     */
    WaitReason:
      | "answer"
      | "transaction"
      | "sender"
      | "cluster_resume"
      | "transactions_resume"
      | "registration"
      | "service_resume"
      | "instance"
      | "circuit_breaker"
      | "retry_after"
      | "hub_fault"
      | "schedule"
      | "retry"
      | "turn"
      | "replay"
      | "ack"
      | "consumer"
      | "ordering_key"
      | "fan_out"
      | "backfill"
      | "operator"
      | "signal"
      | "tenant_paused"
      | "tenant_limit"
      | "snooze";
    /** @description The messages of one sender and one tenant. */
    WaitingFlow: {
      /** @description The sender. */
      sender_service: string;
      /** @description The tenant; left out for the messages that have none. */
      tenant?: string | null;
      /**
       * Format: int64
       * @description How many are open, and neither being delivered nor scheduled for later.
       */
      waiting: number;
      waiting_for?: components["schemas"]["WaitingFor"] | null;
    };
    /** @description The flows with the most messages that wait for a service. */
    WaitingFlowList: {
      /** @description Whether the figures come from a random sample, which misses small flows. */
      estimated: boolean;
      /** @description At most 10, the largest first. */
      items: components["schemas"]["WaitingFlow"][];
    };
    /** @description What a message waits for. */
    WaitingFor: {
      /**
       * @description A command that ends the wait, or shows more.
       * @example message-hub breakers reset character
       */
      action?: string | null;
      /** @description The reason as a sentence. */
      explanation: string;
      /** @description `answer` (an attempt is running), `ack` (a consumer holds it), `consumer` (nobody has pulled it yet), `ordering_key`, `fan_out`, `backfill`, `transaction`, `sender`, `cluster_resume`, `registration`, `service_resume`, `instance`, `circuit_breaker`, `retry_after`, `hub_fault`, `schedule`, `retry`, `snooze`, `tenant_paused`, `tenant_limit`, `turn` or `replay` (it is a dead letter). For a participant also `transactions_resume`, and for a saga `operator` and `signal`. */
      reason: string & (components["schemas"]["WaitReason"] | unknown);
      /**
       * Format: date-time
       * @description When the wait ends by itself; absent if something has to happen first.
       */
      until?: string | null;
    };
    /**
     * @description Whether a node's window is known.
     * @enum {string}
     */
    WindowStatus: "seen" | "unused" | "unreachable";
    /** @description One node's view of the target, from its own calls. A node stops sending as soon as it calls the target unhealthy. Unless `status` is `seen`, only `node_id` and `status` are present. */
    WindowView: {
      counts?: components["schemas"]["CountsView"] | null;
      /**
       * Format: date-time
       * @description Its newest failure.
       */
      last_failure_time?: string | null;
      /**
       * Format: date-time
       * @description Its newest success.
       */
      last_success_time?: string | null;
      /**
       * Format: int32
       * @description Most concurrent deliveries from this node.
       */
      limit?: number | null;
      /**
       * Format: int64
       * @description The node.
       */
      node_id: number;
      /** @description Instances to which the node sends nothing for a while. To end that, reset the breaker. */
      resting?: components["schemas"]["RestView"][];
      /**
       * Format: date-time
       * @description Since when the node has seen failures, if it calls the target unhealthy.
       */
      since?: string | null;
      /** @description Whether the node's window is known. */
      status: string & (components["schemas"]["WindowStatus"] | unknown);
      /** @description Why the node calls the target unhealthy; absent if it does not. */
      unhealthy?: (string | null) & (components["schemas"]["CauseView"] | unknown);
    };
  };
  responses: never;
  parameters: never;
  requestBodies: never;
  headers: never;
  pathItems: never;
}
export type $defs = Record<string, never>;
export type operations = Record<string, never>;
