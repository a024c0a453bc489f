"""The bodies of the REST API. Generated from api/openapi.json: do not edit."""

from __future__ import annotations

from typing import Any, Literal, TypeAlias, TypedDict

from typing_extensions import NotRequired

AccessMode: TypeAlias = Literal['enforce', 'report']


Attempt: TypeAlias = int


class AckBatchInput(TypedDict):
    """
    Several messages whose work is done.
    """

    attempts: NotRequired[list[Attempt] | None]
    ids: list[str]


class AckInput(TypedDict):
    """
    The result of the work on a message.
    """

    attempt: NotRequired[int | None]
    reply: NotRequired[Any]
    reply_dropped: NotRequired[bool]


class AllowedSender(TypedDict):
    """
    Senders, and what they may send.
    """

    message_types: NotRequired[list[str]]
    service: str


AttemptOutcome: TypeAlias = Literal[
    'delivered', 'failed', 'rejected', 'not_sent', 'no_answer', 'hub_fault'
]


class AuditView(TypedDict):
    """
    One action by an operator.
    """

    action: str
    actor: str
    actor_id: NotRequired[str]
    actor_name: NotRequired[str | None]
    at: str
    id: str
    reason: NotRequired[str | None]
    target: str


class BackfillPreview(TypedDict):
    """
    What a backfill would do now.
    """

    in_order: bool
    is_repeat: bool
    matched: int
    more: bool
    skipped: int


class BackfillView(TypedDict):
    """
    The job that gives a subscriber earlier publications.
    """

    done: int
    failed: int
    holds_new_copies: bool
    job: int
    matched: int | None
    since: str
    skipped: int
    status: str


BacklogBound: TypeAlias = Literal['count', 'bytes', 'age', 'scheduled']


class BacklogView(TypedDict):
    """
    The backlog of a service, from counters.
    """

    accepted_total: int
    bytes: int
    dead_letters: int
    delivered_total: int
    depth: int
    due: NotRequired[int]
    in_flight: int
    oldest: NotRequired[str | None]
    oldest_age_s: float
    open_sagas: NotRequired[int]
    scheduled: NotRequired[int]
    schedules: NotRequired[list[str]]
    service: str


class BlockedKeyView(TypedDict):
    """
    An ordering key that makes no progress.
    """

    action: str
    attempt: NotRequired[int | None]
    cause: str
    head: str
    ordering_key: str
    since: str
    until: NotRequired[str | None]
    waiting: int


BodyFormat: TypeAlias = Literal['envelope', 'content']


BranchState: TypeAlias = Literal['open', 'done', 'stuck', 'heuristic', 'resolved']


class BreakerBacklog(TypedDict):
    """
    The messages for the target, from counters that may lag slightly.
    """

    in_flight: int
    oldest: NotRequired[str | None]
    waiting: int


class BreakerConfigInput(TypedDict):
    """
    The settings of one service's breaker. Those left out get their current defaults. `{}` (or only a reason) removes the service's own settings.
    """

    failure_rate: NotRequired[float | None]
    failure_threshold: NotRequired[int | None]
    max_open_s: NotRequired[int | None]
    min_calls: NotRequired[int | None]
    reason: NotRequired[str | None]
    reset_timeout_s: NotRequired[int | None]
    slow_ms: NotRequired[int | None]
    slow_rate: NotRequired[float | None]
    success_threshold: NotRequired[int | None]
    window_s: NotRequired[int | None]


class BreakerInput(TypedDict):
    """
    Settings of the service's circuit breaker.
    """

    failure_rate: NotRequired[float | None]
    failure_threshold: NotRequired[int | None]
    max_open_s: NotRequired[int | None]
    min_calls: NotRequired[int | None]
    reset_timeout_s: NotRequired[int | None]
    slow_ms: NotRequired[int | None]
    slow_rate: NotRequired[float | None]
    success_threshold: NotRequired[int | None]
    window_s: NotRequired[int | None]


class BreakerSettings(TypedDict):
    """
    The settings of a breaker.
    """

    failure_rate: float
    failure_threshold: int
    max_open_s: int
    min_calls: int
    reset_timeout_s: int
    slow_ms: NotRequired[int | None]
    slow_rate: float
    success_threshold: int
    window_s: int


class BridgeRefusals(TypedDict):
    """
    Messages that a bridge could not carry, or only in part.
    """

    count: int
    reason: str


CatchUpPolicy: TypeAlias = Literal['last', 'none']


class CatchUpView(TypedDict):
    """
    A follower that is behind.
    """

    error: str | None
    node: int
    sent_bytes: int
    snapshot_bytes: int


CauseView: TypeAlias = Literal['consecutive', 'failure_rate', 'slow_rate']


class CheckBackView(TypedDict):
    """
    A held message that its sender has neither confirmed nor discarded in time.
    """

    message_id: str
    path: str


class CheckInput(TypedDict):
    """
    Where to ask a sender whether to deliver a message that it holds back.
    """

    path: str


CheckStatus: TypeAlias = Literal['ok', 'degraded', 'failing']


Consistency: TypeAlias = Literal['linearizable', 'stale']


class CopyView(TypedDict):
    """
    A subscriber's copy of a publication.
    """

    id: str
    target_service: str


class CountsView(TypedDict):
    """
    Calls in one window, as one node counted them.
    """

    calls: int
    consecutive: int
    failures: int
    slow: int


DeadReason: TypeAlias = Literal[
    'gone',
    'rejected',
    'exhausted',
    'too_old',
    'no_target',
    'backlog_full',
    'access_denied',
]


DeliveryLimit: TypeAlias = Literal[
    'slow_start',
    'capacity',
    'max_concurrency',
    'rate',
    'slots',
    'bytes',
    'instances',
    'rejections',
    'errors',
    'timeouts',
    'retry_after',
    'breaker',
]


DeliveryMode: TypeAlias = Literal['push', 'pull']


class Denial(TypedDict):
    """
    Something that a rule does not allow.
    """

    message_type: NotRequired[str | None]
    mode: AccessMode | str
    service: str
    target: str


class DenialCount(TypedDict):
    """
    How often a rule has not allowed something.
    """

    count: int
    denial: Denial


class DrainInput(TypedDict):
    """
    Which node to drain.
    """

    node_id: NotRequired[int | None]


class DrainView(TypedDict):
    """
    Whether a node is draining.
    """

    draining: bool
    node_id: int


EffectiveState: TypeAlias = Literal[
    'closed',
    'open',
    'probe_due',
    'half_open',
    'forced_open',
    'forced_closed',
    'observe',
]


Encryption: TypeAlias = Literal['off', 'allow', 'require']


ErrorClass: TypeAlias = Literal[
    'name_not_found',
    'connect',
    'connect_timeout',
    'tls',
    'broken',
    'timeout',
    'guarded',
    'proxy',
    'local',
    'lease_expired',
    'retry_after',
    'reply_cut',
    'damaged',
    'snoozed',
]


EventSource: TypeAlias = Literal['cluster', 'node', 'operator']


EventWhy: TypeAlias = Literal[
    'votes',
    'would_open',
    'probe_granted',
    'probes_succeeded',
    'probe_failed',
    'probe_throttled',
    'lease_ended',
    'mode_set',
    'mode_ended',
    'reset',
    'configured',
]


class ExtendInput(TypedDict):
    """
    More time for the work on a message.
    """

    attempt: int
    seconds: int


class FieldProblem(TypedDict):
    """
    One field that is wrong.
    """

    code: str
    detail: str
    pointer: str


class GrantView(TypedDict):
    """
    An entry of the setting `auth.grants`.
    """

    group: NotRequired[str | None]
    issuer: str
    manages: list[str]
    scopes: list[str]
    service: NotRequired[str | None]
    subject: NotRequired[str | None]


Group: TypeAlias = Literal['control', 'messages']


class GroupView(TypedDict):
    """
    A replicated group, as one node knows it.
    """

    applied_index: int
    catching_up: NotRequired[list[CatchUpView]]
    committed_index: int
    last_log_index: int
    leader: int | None
    learners: list[int]
    purged_index: int
    ready: bool
    snapshot_index: int
    term: int
    voters: list[int]


class GroupsView(TypedDict):
    """
    The replicated groups.
    """

    control: GroupView
    messages: NotRequired[GroupView | None]


HealthCheckKind: TypeAlias = Literal['http', 'tcp', 'ttl', 'none']


class HealthCheckView(TypedDict):
    """
    How instances are checked.
    """

    deregister_after_s: NotRequired[int | None]
    headers: NotRequired[dict[str, str]]
    healthy: int
    interval_s: int
    kind: HealthCheckKind | str
    path: str
    timeout_s: int
    unhealthy: int


HealthView: TypeAlias = Literal['passing', 'warning', 'critical']


HeldBackBy: TypeAlias = Literal['pause', 'circuit_breaker', 'retry_after', 'hub_fault']


class InstanceCheck(TypedDict):
    """
    One check of an instance.
    """

    at: str
    detail: str
    result: NotRequired[HealthView | str | None]
    took_ms: int


class InstanceInput(TypedDict):
    """
    An instance of a service.
    """

    id: NotRequired[str | None]
    url: str
    weight: NotRequired[int | None]


class InstanceView(TypedDict):
    """
    An instance of a service.
    """

    health: HealthView | str
    health_since: str
    id: str
    maintenance: bool
    registered_at: str
    url: str
    weight: int
    weights: NotRequired[dict[str, int]]


JobAction: TypeAlias = Literal[
    'replay', 'discard', 'cancel', 'resend', 'erase', 'backfill'
]


class JobExclusion(TypedDict):
    """
    Messages that a job leaves alone for one reason.
    """

    count: int
    explanation: str
    ids: NotRequired[list[str]]
    reason: str


JobStatus: TypeAlias = Literal['running', 'waiting', 'stopping', 'stopped', 'finished']


KeyForm: TypeAlias = Literal['bare', 'quoted']


KeyOrdering: TypeAlias = Literal['skip_dead_letters', 'strict']


class Leaders(TypedDict):
    """
    The leaders of the groups; null if unknown.
    """

    control: int | None
    messages: NotRequired[int | None]


class LimitedBy(TypedDict):
    """
    The limit that keeps due messages of a service waiting.
    """

    action: str
    explanation: str
    limit: DeliveryLimit | str


class MaintenanceInput(TypedDict):
    """
    Whether an instance is under maintenance.
    """

    maintenance: bool


class MessageContext(TypedDict):
    """
    What the headers say for a single message, for one message of a batch. Each field defaults to the request's header. A repeat may have another trace and correlation id; invalid ones are ignored.
    """

    correlation_id: NotRequired[str | None]
    idempotency_key: NotRequired[str | None]
    traceparent: NotRequired[str | None]
    tracestate: NotRequired[str | None]
    written_at: NotRequired[str | None]


class MessageCounts(TypedDict):
    """
    How many messages there are, from counters that may lag slightly.
    """

    accepted_total: int
    dead_letters: int
    delivered_total: int
    in_flight: int
    open: int


class MessageInput(TypedDict):
    """
    A message to send.
    """

    check: NotRequired[CheckInput | None]
    check_after_seconds: NotRequired[int | None]
    content: Any
    delay_seconds: NotRequired[int | None]
    deliver_at: NotRequired[str | None]
    expires_at: NotRequired[str | None]
    idempotency_key: NotRequired[str | None]
    keep_reply: NotRequired[bool | None]
    max_retries: NotRequired[int | None]
    message_type: str
    metadata: NotRequired[dict[str, Any] | None]
    ordering_key: NotRequired[str | None]
    priority: NotRequired[int | None]
    sender_service: NotRequired[str | None]
    target_service: NotRequired[str | None]
    tenant: NotRequired[str | None]
    topic: NotRequired[str | None]
    transaction_id: NotRequired[str | None]
    ttl_seconds: NotRequired[int | None]


MessageStatus: TypeAlias = Literal[
    'held',
    'pending',
    'delivering',
    'retrying',
    'delivered',
    'cancelled',
    'expired',
    'dead_letter',
    'discarded',
]


class MinuteView(TypedDict):
    """
    One minute's traffic.
    """

    accepted: int
    at: str
    delivered: int


class ModeInput(TypedDict):
    """
    Why to set a mode, and for how long.
    """

    reason: str
    until: NotRequired[str | None]


ModeView: TypeAlias = Literal['auto', 'forced_open', 'forced_closed', 'observe']


class NackInput(TypedDict):
    """
    Why the work on a message failed, and what should follow.
    """

    attempt: int
    delay_seconds: NotRequired[int | None]
    reason: NotRequired[str | None]
    reject: NotRequired[bool]
    snooze: NotRequired[bool]


class NodeCoverage(TypedDict):
    """
    A node's part in the statistics.
    """

    error: str | None
    free_disk_bytes: int | None
    id: int
    started_at: str | None


NodeRole: TypeAlias = Literal['voter', 'learner']


OpenSagaStatus: TypeAlias = Literal['running', 'compensating', 'stuck']


OutOfOrder: TypeAlias = Literal['send', 'skip']


OutboxStatus: TypeAlias = Literal[
    'working', 'stopped', 'stuck', 'failing', 'shared', 'silent'
]


class OutboxView(TypedDict):
    """
    What the relays of a service report about its table `hub_outgoing`.
    """

    bridge: bool
    explanation: str
    oldest_seconds: int
    refused_rows: int
    relays: int
    rows: int
    since: NotRequired[str | None]
    status: OutboxStatus | str


OverlapPolicy: TypeAlias = Literal['allow', 'skip']


class ParticipantInput(TypedDict):
    """
    A participant, and how to call it.
    """

    id: NotRequired[str | None]
    metadata: NotRequired[dict[str, Any] | None]
    path: NotRequired[str | None]
    read_only: NotRequired[bool | None]
    service: str
    timeout_ms: NotRequired[int | None]


ParticipantOrNameInput: TypeAlias = ParticipantInput | str


ParticipantPhase: TypeAlias = Literal['prepare', 'commit', 'abort']


ParticipantState: TypeAlias = Literal[
    'working', 'prepared', 'read_only', 'committed', 'aborted'
]


PauseReason: TypeAlias = Literal['asked', 'gone']


class PauseView(TypedDict):
    """
    Who paused all transactions, and since when.
    """

    by: str
    since: str


class PausedView(TypedDict):
    """
    Whether transactions are paused.
    """

    paused: bool


Phase2: TypeAlias = Literal['done', 'pending', 'split']


class ProbeView(TypedDict):
    """
    The one delivery that a half-open breaker lets through.
    """

    granted_at: str
    lease_until: str
    node_id: int


class QuorumView(TypedDict):
    """
    Whether a node can be stopped.
    """

    reason: str
    safe: bool


class RelayReportInput(TypedDict):
    """
    The state of one relay or bridge. It holds nothing of what the rows say.
    """

    bridge: NotRequired[bool]
    failing_seconds: int
    oldest_seconds: int
    refusals: NotRequired[BridgeRefusals | None]
    refused_rows: int
    relay_id: str
    rows: int
    server_id: NotRequired[str | None]
    service: NotRequired[str | None]
    stopped: bool
    table_id: NotRequired[str | None]
    unretried_rows: NotRequired[int]


class RelayReportView(TypedDict):
    """
    The response to a report.
    """

    shared_with: NotRequired[str | None]


class ReleaseInput(TypedDict):
    """
    A lease under which no work was begun.
    """

    attempt: int


class RenewInput(TypedDict):
    """
    More time for a transaction.
    """

    timeout_seconds: NotRequired[int | None]


class ReplyView(TypedDict):
    """
    A target's response to a message with `keep_reply`.
    """

    body: NotRequired[Any]
    status: int


RequestOutcome: TypeAlias = Literal['unknown', 'committed', 'aborted']


class ResetInput(TypedDict):
    """
    Why to reset a breaker, or to return it to automatic mode.
    """

    reason: NotRequired[str | None]


class ResolveInput(TypedDict):
    """
    How a branch was resolved by hand.
    """

    note: str


RestReason: TypeAlias = Literal['retry_after', 'hub_fault']


class RestView(TypedDict):
    """
    An instance to which a node sends nothing for a while, although the instance may be healthy.
    """

    instance: str
    reason: RestReason | str
    until: str


class RestrictedSubscription(TypedDict):
    """
    A subscription whose service has an enforced rule for senders, while its topic has none.
    """

    service: str
    topic: str


ResultAction: TypeAlias = Literal['ack', 'nack', 'release']


class ResumeView(TypedDict):
    """
    The result of resuming a cluster.
    """

    data_loss_acknowledged: NotRequired[bool]
    resumed: bool
    transactions_paused: bool


NeverOnItem: TypeAlias = int


RetryOnItem: TypeAlias = int


class RetryInput(TypedDict):
    """
    How failed deliveries are retried. The delay is `uniform(0, min(cap, base·2^n))`.
    """

    base_ms: NotRequired[int | None]
    cap_ms: NotRequired[int | None]
    max_retries: NotRequired[int | None]
    never_on: NotRequired[list[NeverOnItem] | None]
    retry_on: NotRequired[list[RetryOnItem] | None]


class RetryView(TypedDict):
    """
    How failed deliveries are retried.
    """

    base_ms: int
    cap_ms: int
    max_retries: NotRequired[int | None]
    never_on: list[int]
    retry_on: list[int]


class RevocationInput(TypedDict):
    """
    What to revoke: exactly one of the two.
    """

    subject: NotRequired[str | None]
    token_id: NotRequired[str | None]


class RevocationView(TypedDict):
    """
    A revocation.
    """

    by: str
    reason: NotRequired[str | None]
    revoked_at: str
    subject: NotRequired[str | None]
    token_id: NotRequired[str | None]
    warnings: NotRequired[list[str]]


class Route(TypedDict):
    """
    An instance that may be called.
    """

    health: HealthView | str
    id: str
    url: str
    weight: int


class RoutesView(TypedDict):
    """
    The instances that may be called.
    """

    instances: list[Route]
    protected: bool
    service: str


SagaCause: TypeAlias = Literal['rejected', 'failed', 'timeout', 'aborted']


class SagaEndInput(TypedDict):
    """
    The message that the sender service gets once the saga is completed or compensated. Its content is a `SagaEnd`.
    """

    context: NotRequired[Any]
    message_type: str


class SagaExpireInput(TypedDict):
    """
    The step whose wait is to end.
    """

    step: str


class SagaKeyInput(TypedDict):
    """
    Names the newest saga that a service has started with a key.
    """

    key: str
    sender_service: NotRequired[str | None]


class SagaMessageInput(TypedDict):
    """
    The action or the compensation of a step. The fields are those of any message.
    """

    content: Any
    max_retries: NotRequired[int | None]
    message_type: str
    metadata: NotRequired[dict[str, Any] | None]
    priority: NotRequired[int | None]


SagaMessageOutcome: TypeAlias = Literal['delivered', 'rejected', 'not_sent', 'failed']


SagaPhase: TypeAlias = Literal['action', 'compensation']


SagaResolution: TypeAlias = Literal['done', 'failed']


class SagaResolutionView(TypedDict):
    """
    An operator's decision about a stuck saga.
    """

    by: str
    note: str
    outcome: SagaResolution | str


class SagaResolveInput(TypedDict):
    """
    What an operator has found, or done by hand.
    """

    note: str
    outcome: SagaResolution
    step: NotRequired[str | None]


class SagaRetryInput(TypedDict):
    """
    What an operator has checked before a retry.
    """

    nothing_undone: NotRequired[bool]


class SagaSignalByKeyInput(TypedDict):
    """
    A signal for the newest saga with a key.
    """

    key: str
    reject: NotRequired[str | None]
    sender_service: NotRequired[str | None]
    step: str
    value: NotRequired[Any]


class SagaSignalInput(TypedDict):
    """
    A signal for a step that waits.
    """

    reject: NotRequired[str | None]
    step: str
    value: NotRequired[Any]


class SagaSignalView(TypedDict):
    """
    A signal for a step.
    """

    by: str
    received_at: str
    reject: NotRequired[str | None]
    rejects: bool
    value: NotRequired[Any]


SagaStatus: TypeAlias = Literal[
    'running', 'compensating', 'stuck', 'completed', 'compensated'
]


SagaStatusFilter: TypeAlias = Literal[
    'running', 'compensating', 'stuck', 'completed', 'compensated', 'ended'
]


SagaStepStatus: TypeAlias = Literal[
    'pending',
    'running',
    'waiting',
    'done',
    'rejected',
    'failed',
    'compensating',
    'compensated',
    'stuck',
    'skipped',
]


SagaStuckReason: TypeAlias = Literal[
    'pivot_unknown', 'action_failed', 'compensation_failed', 'restored'
]


class SagaWaitInput(TypedDict):
    """
    The wait of a step for its signal.
    """

    timeout_seconds: int


class SagaWaitView(TypedDict):
    """
    The wait of a step for its signal.
    """

    began_at: NotRequired[str | None]
    timed_out: NotRequired[bool]
    timeout_seconds: int
    until: NotRequired[str | None]


class ScheduleFiredView(TypedDict):
    """
    A run that a caller has started.
    """

    message_id: str


class ScheduleMessage(TypedDict):
    """
    The message of a schedule. The fields are those of any message.
    """

    content: Any
    keep_reply: NotRequired[bool | None]
    max_retries: NotRequired[int | None]
    message_type: str
    metadata: NotRequired[dict[str, Any] | None]
    ordering_key: NotRequired[str | None]
    priority: NotRequired[int | None]
    sender_service: NotRequired[str]
    target_service: NotRequired[str | None]
    tenant: NotRequired[str | None]
    topic: NotRequired[str | None]
    ttl_seconds: NotRequired[int | None]


class ScheduleOrigin(TypedDict):
    """
    The run of a schedule that has sent a message.
    """

    name: str
    scheduled_at: str


class SchedulePatch(TypedDict):
    """
    Some fields of a schedule. `null` gives a field back. `cron`, `time_zone` and `every_seconds` have one owner together, and so have the members of `message`.
    """

    catch_up: NotRequired[CatchUpPolicy | str | None]
    cron: NotRequired[str | None]
    enabled: NotRequired[bool | None]
    every_seconds: NotRequired[int | None]
    message: NotRequired[dict[str, Any] | None]
    overlap: NotRequired[OverlapPolicy | str | None]
    time_zone: NotRequired[str | None]


class ScheduleRunView(TypedDict):
    """
    A run of a schedule.
    """

    message_id: str
    scheduled_at: str
    status: NotRequired[MessageStatus | str | None]


class SecretInput(TypedDict):
    """
    The next signing secret.
    """

    signing_secret: NotRequired[str | None]


class SecretView(TypedDict):
    """
    A new signing secret.
    """

    previous_valid_until: NotRequired[str | None]
    revision: int
    secret: str


ServiceMode: TypeAlias = Literal['push', 'pull', 'topic']


class ServicePause(TypedDict):
    """
    Why deliveries to a service are paused.
    """

    by: str
    comment: NotRequired[str | None]
    reason: PauseReason | str
    since: str


ServiceStatus: TypeAlias = Literal['passing', 'warning', 'critical', 'maintenance']


class SessionView(TypedDict):
    """
    Who calls, and what they may do.
    """

    claims: NotRequired[dict[str, Any] | None]
    grants: NotRequired[list[GrantView]]
    groups: NotRequired[list[str]]
    identity: NotRequired[str | None]
    manages: NotRequired[list[str]]
    name: NotRequired[str | None]
    needs_token: bool
    no_grant_reason: NotRequired[str | None]
    scopes: list[str]
    service: NotRequired[str | None]
    subject: str
    token_id: NotRequired[str | None]


Severity: TypeAlias = Literal['notice', 'warning', 'critical']


SkipReason: TypeAlias = Literal['overlap', 'missed', 'denied']


class SkippedMessageView(TypedDict):
    """
    A message that is open or a dead letter, or a resend that has led to one.
    """

    id: str
    status: MessageStatus | str


class SplitView(TypedDict):
    """
    A participant that did not follow the decision.
    """

    branch: str
    note: str
    service: str
    state: BranchState | str


StandView: TypeAlias = Literal['unhealthy', 'healthy']


class StandstillView(TypedDict):
    """
    A restored cluster that has not been resumed yet.
    """

    backup_at: str


StateView: TypeAlias = Literal['closed', 'open', 'half_open']


class StatsCoverage(TypedDict):
    """
    What statistics cover.
    """

    end: str
    nodes: list[NodeCoverage]
    start: str
    truncated: bool


class StoreView(TypedDict):
    """
    The built-in message store of one node.
    """

    full_in_seconds: int | None
    history_since: str | None
    key_retention_seconds: int
    limit_bytes: int | None
    used_bytes: int


class SubscriptionInput(TypedDict):
    """
    Which publications a subscriber gets. A publication must pass both filters.
    """

    dry_run: NotRequired[bool | None]
    label: NotRequired[str | None]
    message_types: NotRequired[list[str]]
    metadata: NotRequired[dict[str, list[str]]]
    rate_per_second: NotRequired[int | None]
    since: NotRequired[str | None]


class SubscriptionPatch(TypedDict):
    """
    Some fields of a subscription. `null` gives a field back.
    """

    dry_run: NotRequired[bool | None]
    message_types: NotRequired[list[str] | None]
    metadata: NotRequired[dict[str, list[str] | None]]
    rate_per_second: NotRequired[int | None]
    since: NotRequired[str | None]
    subscribed: NotRequired[bool | None]


class SubscriptionView(TypedDict):
    """
    The subscription of a service to a topic.
    """

    backfill: NotRequired[BackfillView | None]
    denied: NotRequired[bool]
    history_since: NotRequired[str | None]
    label: NotRequired[str | None]
    message_types: list[str]
    metadata: dict[str, list[str]]
    overridden: NotRequired[dict[str, Any]]
    owners: NotRequired[dict[str, str]]
    preview: NotRequired[BackfillPreview | None]
    service: str
    warnings: NotRequired[list[str]]


TimelineKind: TypeAlias = Literal['transaction', 'saga', 'message', 'copy']


class TopicInput(TypedDict):
    """
    A topic to create.
    """

    label: NotRequired[str | None]


class TopicView(TypedDict):
    """
    A topic.
    """

    created_at: str
    label: NotRequired[str | None]
    name: str
    paused: bool
    subscriptions: list[SubscriptionView]


class TrafficStats(TypedDict):
    """
    Messages and attempts.
    """

    accepted: int
    delivered: int
    error_ratio: float | None
    failed: int
    p95_ms: float | None
    rate: float


class TransactionInput(TypedDict):
    """
    A transaction to begin. Participants and messages may also join later.
    """

    messages: NotRequired[list[MessageInput]]
    metadata: NotRequired[dict[str, Any] | None]
    participants: NotRequired[list[ParticipantOrNameInput]]
    timeout_seconds: NotRequired[int | None]


TransactionMode: TypeAlias = Literal['one_shot']


TransactionOutcome: TypeAlias = Literal['committed', 'aborted']


TransactionStatus: TypeAlias = Literal[
    'active', 'preparing', 'prepared', 'committing', 'committed', 'aborting', 'aborted'
]


TransactionStatusFilter: TypeAlias = Literal[
    'active',
    'preparing',
    'prepared',
    'committing',
    'committed',
    'aborting',
    'aborted',
    'pending',
]


class TransactionsInput(TypedDict):
    """
    How a service takes part in transactions.
    """

    path: NotRequired[str | None]


class TransactionsView(TypedDict):
    """
    How a service takes part in transactions.
    """

    path: str


class TransferInput(TypedDict):
    """
    Which leadership to hand over.
    """

    group: Group
    to: NotRequired[int | None]


class TransferView(TypedDict):
    """
    A leadership that was handed over.
    """

    group: Group | str
    leader: int


UnreadablePart: TypeAlias = Literal['type', 'content']


class UpgradeView(TypedDict):
    """
    Which versions the nodes may run, and what remains of an upgrade.
    """

    keeps_dead_letters: NotRequired[bool]
    next_oldest_version: str
    oldest_version: str
    outdated_nodes: list[int]
    restricted_subscriptions: NotRequired[list[RestrictedSubscription]]


Vote: TypeAlias = Literal['prepared', 'read_only', 'no']


class VoteView(TypedDict):
    """
    One node's vote on the target.
    """

    at: str
    cause: NotRequired[CauseView | str | None]
    counts: CountsView
    node_id: int
    since: NotRequired[str | None]
    stand: StandView | str


WaitReason: TypeAlias = Literal[
    'answer',
    'transaction',
    'sender',
    'cluster_resume',
    'transactions_resume',
    'registration',
    'service_resume',
    'instance',
    'circuit_breaker',
    'retry_after',
    'hub_fault',
    'schedule',
    'retry',
    'turn',
    'replay',
    'ack',
    'consumer',
    'ordering_key',
    'fan_out',
    'backfill',
    'operator',
    'signal',
    'tenant_paused',
    'tenant_limit',
    'snooze',
]


class WaitingFor(TypedDict):
    """
    What a message waits for.
    """

    action: NotRequired[str | None]
    explanation: str
    reason: WaitReason | str
    until: NotRequired[str | None]


WindowStatus: TypeAlias = Literal['seen', 'unused', 'unreachable']


class WindowView(TypedDict):
    """
    One node's view of the target, from its own calls. A node stops sending as soon as it calls the target unhealthy. Unless `status` is `seen`, only `node_id` and `status` are present.
    """

    counts: NotRequired[CountsView | None]
    last_failure_time: NotRequired[str | None]
    last_success_time: NotRequired[str | None]
    limit: NotRequired[int | None]
    node_id: int
    resting: NotRequired[list[RestView]]
    since: NotRequired[str | None]
    status: WindowStatus | str
    unhealthy: NotRequired[CauseView | str | None]


class AcceptedView(TypedDict):
    """
    A message that was accepted.
    """

    created_at: str
    deleted: NotRequired[bool]
    error_message: NotRequired[str | None]
    id: str
    replayed: NotRequired[bool]
    status: MessageStatus | str
    target_reason: NotRequired[str | None]
    waiting_for: NotRequired[WaitingFor | None]


class AccessRule(TypedDict):
    """
    Who may send to a service or a topic, and who may subscribe to a topic. In all patterns, `*` stands for any characters.
    """

    label: NotRequired[str | None]
    mode: NotRequired[AccessMode | str]
    senders: NotRequired[list[AllowedSender]]
    subscribers: NotRequired[list[str]]


class AccessRuleItem(TypedDict):
    """
    A rule, and who has set it.
    """

    name: str
    overridden: NotRequired[dict[str, Any]]
    owners: NotRequired[dict[str, str]]
    rule: AccessRule
    warnings: NotRequired[list[str]]


class AccessRulePage(TypedDict):
    """
    A page of access rules, sorted by name.
    """

    items: list[AccessRuleItem]
    next_cursor: str | None


class AccessRulePatch(TypedDict):
    """
    Some fields of an access rule. In a patch, `null` gives a field back.
    """

    mode: NotRequired[AccessMode | str | None]
    senders: NotRequired[list[AllowedSender] | None]
    subscribers: NotRequired[list[str] | None]


class AttachInput(TypedDict):
    """
    Messages that join a transaction.
    """

    messages: list[MessageInput]


class AttachedView(TypedDict):
    """
    Messages that joined a transaction.
    """

    id: str
    messages: list[AcceptedView]
    version: int


class AttemptView(TypedDict):
    """
    One attempt to deliver.
    """

    duration_ms: int
    error_class: ErrorClass | str | None
    http_status: int | None
    instance: str | None
    node: int
    number: int
    outcome: AttemptOutcome | str
    response: str | None
    started_at: str


class AuditPage(TypedDict):
    """
    Operator actions, newest first.
    """

    items: list[AuditView]
    next_cursor: str | None


class BatchInput(TypedDict):
    """
    Several messages to send.
    """

    contexts: NotRequired[list[MessageContext] | None]
    messages: list[MessageInput]


class BeginTransactionResult(TypedDict):
    """
    The fields of `DecidedView` or `BegunView`. The HTTP status says which.
    """

    epoch: NotRequired[int]
    expires_at: NotRequired[str | None]
    id: str
    message_lost: NotRequired[bool]
    messages: NotRequired[list[str]]
    not_followed: NotRequired[list[SplitView]]
    outcome: NotRequired[TransactionOutcome | str]
    phase2: NotRequired[Phase2 | str]
    status: TransactionStatus | str
    version: NotRequired[int]


class BegunView(TypedDict):
    """
    A transaction that was begun.
    """

    epoch: int
    expires_at: str | None
    id: str
    messages: NotRequired[list[str]]
    status: TransactionStatus | str
    version: int


class BlockedKeyList(TypedDict):
    """
    The blocked ordering keys of a service.
    """

    items: list[BlockedKeyView]
    more: bool


class BranchView(TypedDict):
    """
    A participant's branch.
    """

    id: str
    metadata: NotRequired[dict[str, Any] | None]
    note: NotRequired[str | None]
    path: NotRequired[str | None]
    read_only: bool
    resolved_by: NotRequired[str | None]
    service: str
    state: BranchState | str
    timeout_ms: NotRequired[int | None]
    vote: Vote | str | None
    waiting_for: NotRequired[WaitingFor | None]


class BranchVote(TypedDict):
    """
    One participant's vote.
    """

    branch: str
    reason: NotRequired[str | None]
    service: str
    vote: Vote | str | None


class BreakerConfigView(BreakerSettings):
    """
    When a breaker opens, and for how long.
    """

    own: bool
    registered: bool


BreakerEvent = TypedDict(
    'BreakerEvent',
    {
        'actor': NotRequired[str | None],
        'at': str,
        'by': EventSource | str,
        'epoch': int,
        'from': StateView | str,
        'mode': NotRequired[ModeView | str | None],
        'node_id': NotRequired[int | None],
        'objections': NotRequired[int | None],
        'reason': NotRequired[str | None],
        'to': StateView | str,
        'unhealthy': NotRequired[int | None],
        'why': EventWhy | str,
    },
)


class BreakerEvents(TypedDict):
    """
    The last changes of a breaker, at most 100, newest first.
    """

    items: list[BreakerEvent]


class BreakerView(TypedDict):
    """
    A service's breaker.
    """

    actor: NotRequired[str | None]
    effective_state: EffectiveState | str
    epoch: int
    failure_count: int
    last_failure_time: NotRequired[str | None]
    last_success_time: NotRequired[str | None]
    mode: ModeView | str
    mode_until: NotRequired[str | None]
    opened_at: NotRequired[str | None]
    reason: NotRequired[str | None]
    retry_at: NotRequired[str | None]
    service: str
    state: StateView | str
    trip_count: int


class BreakersWatch(TypedDict):
    """
    The breakers that have ever changed and match the filter, at one log index.
    """

    index: int
    items: list[BreakerView]


class CancelledView(TypedDict):
    """
    A message that was cancelled.
    """

    id: str
    may_have_arrived: bool
    status: MessageStatus | str


class Check(TypedDict):
    """
    One check.
    """

    detail: str
    status: CheckStatus | str


class CheckBackList(TypedDict):
    """
    The check-backs that are due for a sender.
    """

    items: list[CheckBackView]


class DeadLetterFilter(TypedDict):
    """
    Parameters of `GET /dead-letters`.
    """

    error: str
    message_type: str
    reason: DeadReason | str
    service: str
    target_reason: NotRequired[str | None]


class DeadLetterGroup(TypedDict):
    """
    Dead letters for one service that have the same type and cause.
    """

    count: int
    error_message: str | None
    example: str
    filter: DeadLetterFilter
    message_type: str
    newest: str
    oldest: str
    reason: DeadReason | str
    service: str
    target_reason: str | None


class DeadLetterGroups(TypedDict):
    """
    Dead letters, grouped.
    """

    complete: bool
    items: list[DeadLetterGroup]


class DeadLetterView(TypedDict):
    """
    A dead letter that was sent again or discarded.
    """

    id: str
    status: MessageStatus | str


class DecidedView(TypedDict):
    """
    How a transaction was decided.
    """

    id: str
    message_lost: NotRequired[bool]
    not_followed: NotRequired[list[SplitView]]
    outcome: TransactionOutcome | str
    phase2: Phase2 | str
    status: TransactionStatus | str


class DeliveryInput(TypedDict):
    """
    How messages are delivered.
    """

    body: NotRequired[BodyFormat | None]
    headers: NotRequired[dict[str, str]]
    idempotency_key: NotRequired[KeyForm | None]
    max_age_s: NotRequired[int | None]
    max_concurrency: NotRequired[int | None]
    min_concurrency: NotRequired[int | None]
    mode: NotRequired[DeliveryMode | None]
    ordering: NotRequired[KeyOrdering | None]
    path: NotRequired[str | None]
    rate_per_second: NotRequired[int | None]
    tenant_concurrency: NotRequired[int | None]
    timeout_ms: NotRequired[int | None]


class DeliveryView(TypedDict):
    """
    How messages are delivered.
    """

    body: NotRequired[BodyFormat | str]
    headers: dict[str, str]
    idempotency_key: KeyForm | str
    max_age_s: NotRequired[int | None]
    max_concurrency: int
    min_concurrency: NotRequired[int | None]
    mode: ServiceMode | str
    ordering: NotRequired[KeyOrdering | str]
    path: str
    rate_per_second: NotRequired[int | None]
    tenant_concurrency: NotRequired[int | None]
    timeout_ms: int


class EnlistInput(TypedDict):
    """
    Participants that join a transaction.
    """

    participants: list[ParticipantOrNameInput]


class ErasureView(TypedDict):
    """
    What an erasure has done.
    """

    erased: list[str]
    resends_searched_to: NotRequired[str | None]
    saga_id: NotRequired[str | None]
    skipped: list[SkippedMessageView]


class Finding(TypedDict):
    """
    Something that is wrong, or that an operator should know.
    """

    action: NotRequired[str | None]
    code: NotRequired[str | None]
    explanation: str
    kind: str
    messages: int
    node: NotRequired[int | None]
    service: NotRequired[str | None]
    severity: Severity | str
    since: NotRequired[str | None]
    transactions: NotRequired[list[str]]
    until: NotRequired[str | None]


class FlowStats(TypedDict):
    """
    The messages from one sender to one target.
    """

    denied: NotRequired[AccessMode | str | None]
    failing: bool
    sender: str
    severity: NotRequired[Severity | str | None]
    target: str
    traffic: TrafficStats


class Health(TypedDict):
    """
    Health of a node.
    """

    checks: dict[str, Check]
    leaders: Leaders
    node_id: int
    status: CheckStatus | str
    version: str


class HealthCheckInput(TypedDict):
    """
    How instances are checked.
    """

    deregister_after_s: NotRequired[int | None]
    headers: NotRequired[dict[str, str]]
    healthy: NotRequired[int | None]
    interval_s: NotRequired[int | None]
    kind: NotRequired[HealthCheckKind | None]
    path: NotRequired[str | None]
    timeout_s: NotRequired[int | None]
    unhealthy: NotRequired[int | None]


class HealthSummary(TypedDict):
    """
    Summary of a service's health.
    """

    available: int
    checked: bool
    mode: ServiceMode | str
    pause: NotRequired[ServicePause | None]
    paused: bool
    protected: bool
    service: str
    status: ServiceStatus | str
    total: int


class HealthSummaryPage(TypedDict):
    """
    Health of the services, sorted by name.
    """

    items: list[HealthSummary]
    next_cursor: str | None


class HeldView(TypedDict):
    """
    A message that its sender confirmed or discarded.
    """

    id: str
    may_have_arrived: NotRequired[bool]
    status: MessageStatus | str


class InstanceRest(TypedDict):
    """
    Why an instance gets no deliveries for a while. To end that, reset the circuit breaker.
    """

    reason: RestReason | str
    until: str


class JobFilter(TypedDict):
    """
    Which messages: those that meet all conditions.
    """

    correlation_id: NotRequired[str | None]
    created_after: NotRequired[str | None]
    created_before: NotRequired[str | None]
    died_after: NotRequired[str | None]
    died_before: NotRequired[str | None]
    error: NotRequired[str | None]
    error_contains: NotRequired[str | None]
    http_status: NotRequired[int | None]
    ids: NotRequired[list[str] | None]
    message_type: NotRequired[str | None]
    reason: NotRequired[DeadReason | str | None]
    sender: NotRequired[str | None]
    service: NotRequired[str | None]
    status: NotRequired[MessageStatus | str | None]
    target_reason: NotRequired[str | None]
    tenant: NotRequired[str | None]


class JobInput(TypedDict):
    """
    A job for many messages.
    """

    action: JobAction
    dry_run: NotRequired[bool | None]
    filter: JobFilter
    out_of_order: NotRequired[OutOfOrder | None]
    rate_per_second: NotRequired[int | None]
    reason: NotRequired[str | None]


class JobView(TypedDict):
    """
    A job.
    """

    action: JobAction | str
    done: int
    ended_at: NotRequired[str | None]
    failed: int
    filter: JobFilter
    id: int
    matched: int | None
    rate_per_second: int
    reason: NotRequired[str | None]
    remaining: int | None
    skipped: int
    started_at: str
    started_by: str
    status: JobStatus | str
    stopped_by: NotRequired[str | None]
    subscriber: NotRequired[str | None]
    waiting_for: NotRequired[str | None]


class LeaseView(TypedDict):
    """
    A message after an ack, a nack, a release or an extension of its lease.
    """

    id: str
    lease_until: NotRequired[str | None]
    retry_at: NotRequired[str | None]
    saga_cause: NotRequired[SagaCause | str | None]
    status: MessageStatus | str
    warnings: NotRequired[list[str]]


class MessageOutcomeView(TypedDict):
    """
    What became of a message while its sender waited.
    """

    created_at: str
    deleted: NotRequired[bool]
    error_message: NotRequired[str | None]
    id: str
    replayed: NotRequired[bool]
    reply: NotRequired[ReplyView | None]
    status: MessageStatus | str
    target_reason: NotRequired[str | None]
    waiting_for: NotRequired[WaitingFor | None]


class NodeView(TypedDict):
    """
    A node.
    """

    applied: dict[str, int]
    draining: bool
    id: int
    live: bool
    raft_addr: str
    rest_url: str
    role: NodeRole | str
    tls: Encryption | str | None
    troubles: dict[str, Check]
    version: str


class OutcomeView(TypedDict):
    """
    The outcome, for a participant that asks for it.
    """

    decided_at: NotRequired[str | None]
    decision_index: NotRequired[int | None]
    id: str
    outcome: TransactionOutcome | str | None
    status: TransactionStatus | str


class OverviewView(TypedDict):
    """
    The whole hub at a glance.
    """

    findings: list[Finding]
    findings_total: int
    messages: NotRequired[MessageCounts | None]
    minutes: list[MinuteView]
    services: int


class ParticipantAnswer(TypedDict):
    """
    What a participant answers.
    """

    reason: NotRequired[str | None]
    state: NotRequired[ParticipantState | str | None]


class ParticipantCall(TypedDict):
    """
    What the hub asks of a participant.
    """

    branch: str
    metadata: dict[str, Any]
    own_metadata: NotRequired[dict[str, Any]]
    phase: ParticipantPhase | str
    transaction_id: str


class PreparedView(TypedDict):
    """
    All participants voted yes.
    """

    expires_at: str | None
    id: str
    prepared: bool
    status: TransactionStatus | str


Problem = TypedDict(
    'Problem',
    {
        'bound': NotRequired[BacklogBound | str | None],
        'code': str,
        'compensated_by': NotRequired[str | None],
        'cure': NotRequired[str | None],
        'detail': str,
        'errors': NotRequired[list[FieldProblem]],
        'instance': NotRequired[str | None],
        'message_id': NotRequired[str | None],
        'message_ids': NotRequired[list[str | None] | None],
        'message_status': NotRequired[MessageStatus | str | None],
        'outcome': NotRequired[RequestOutcome | str | None],
        'prepared': NotRequired[bool | None],
        'results': NotRequired[list[dict[str, Any]] | None],
        'retry_after_ms': NotRequired[int | None],
        'saga_compensating': NotRequired[bool],
        'saga_equal': NotRequired[bool],
        'saga_id': NotRequired[str | None],
        'saga_open': NotRequired[bool | None],
        'saga_status': NotRequired[SagaStatus | str | None],
        'status': int,
        'title': str,
        'trace_id': NotRequired[str | None],
        'transaction_id': NotRequired[str | None],
        'transaction_status': NotRequired[TransactionStatus | str | None],
        'type': str,
        'violated-policies': NotRequired[list[str]],
        'votes': NotRequired[list[BranchVote]],
    },
)


class RegistrationInput(TypedDict):
    """
    A service to register, or to update. `{"name", "url"}` is enough.
    """

    breaker: NotRequired[BreakerInput | None]
    delivery: NotRequired[DeliveryInput | None]
    health_check: NotRequired[HealthCheckInput | None]
    instances: NotRequired[list[InstanceInput]]
    label: NotRequired[str | None]
    message_types: NotRequired[list[str] | None]
    metadata: NotRequired[dict[str, Any] | None]
    name: str
    retry: NotRequired[RetryInput | None]
    signing_secret: NotRequired[str | None]
    tags: NotRequired[list[str] | None]
    transactions: NotRequired[TransactionsInput | None]
    url: NotRequired[str | None]
    version: NotRequired[str | None]


class ResultInput(TypedDict):
    """
    An ack, a nack or a release. It has only the fields of its action, which mean what they do in that call.
    """

    action: ResultAction
    attempt: int
    delay_seconds: NotRequired[int | None]
    id: str
    reason: NotRequired[str | None]
    reject: NotRequired[bool | None]
    reply: NotRequired[Any]
    reply_dropped: NotRequired[bool | None]
    snooze: NotRequired[bool | None]
    unreadable: NotRequired[UnreadablePart | None]


class RevocationPage(TypedDict):
    """
    A page of revocations, those of subjects first.
    """

    items: list[RevocationView]
    next_cursor: str | None


class SagaContext(TypedDict):
    """
    What a participant learns about a saga.
    """

    dropped_replies: NotRequired[list[str]]
    id: str
    phase: SagaPhase | str
    replies: dict[str, Any]
    signals: NotRequired[dict[str, Any] | None]
    step: str
    waits: NotRequired[bool]


class SagaEnd(TypedDict):
    """
    The content of the message that announces the end of a saga.
    """

    cause: SagaCause | str | None
    context: Any
    dropped_replies: NotRequired[list[str]]
    failed_step: str | None
    rejection: Any
    replies: dict[str, Any]
    saga_id: str
    signals: NotRequired[dict[str, Any]]
    status: SagaStatus | str


class SagaItem(TypedDict):
    """
    A saga in a list.
    """

    cause: NotRequired[SagaCause | str | None]
    created_at: str
    ended_at: NotRequired[str | None]
    id: str
    idempotency_key: NotRequired[str | None]
    key: NotRequired[str | None]
    owner: str
    sender_service: NotRequired[str]
    status: SagaStatus | str
    step: str
    stuck_reason: NotRequired[SagaStuckReason | str | None]
    target_service: str
    updated_at: str
    waiting_until: NotRequired[str | None]


class SagaMessageView(TypedDict):
    """
    A message of a saga. The saga keeps this much after the message is deleted.
    """

    content: NotRequired[Any]
    created_at: str
    error_message: NotRequired[str | None]
    id: str
    message_type: str
    number: int
    outcome: NotRequired[SagaMessageOutcome | str | None]
    phase: SagaPhase | str
    reply: NotRequired[Any]
    resolution: NotRequired[SagaResolutionView | None]


class SagaOrigin(TypedDict):
    """
    The step of a saga that a message belongs to.
    """

    id: str
    phase: SagaPhase | str
    step: str


class SagaPage(TypedDict):
    """
    A page of sagas.
    """

    items: list[SagaItem]
    next_cursor: str | None
    searched_to: NotRequired[str | None]


class SagaStepInput(TypedDict):
    """
    A step of a saga. It needs an `action`, a `wait`, or both.
    """

    action: NotRequired[SagaMessageInput | None]
    compensation: NotRequired[SagaMessageInput | None]
    name: str
    pivot: NotRequired[bool | None]
    target_service: NotRequired[str | None]
    wait: NotRequired[SagaWaitInput | None]


class SagaStepView(TypedDict):
    """
    A step of a saga.
    """

    action_type: NotRequired[str]
    compensation_type: NotRequired[str | None]
    late_signal: NotRequired[SagaSignalView | None]
    messages: list[SagaMessageView]
    name: str
    pivot: bool
    reply: Any
    signal: NotRequired[SagaSignalView | None]
    status: SagaStepStatus | str
    target_service: str
    wait: NotRequired[SagaWaitView | None]


class SagaView(TypedDict):
    """
    A saga.
    """

    abortable: bool
    cause: NotRequired[SagaCause | str | None]
    created_at: str
    end_message_id: NotRequired[str | None]
    end_message_type: NotRequired[str | None]
    ended_at: NotRequired[str | None]
    erased_at: NotRequired[str | None]
    expires_at: NotRequired[str | None]
    id: str
    idempotency_key: NotRequired[str | None]
    key: NotRequired[str | None]
    owner: str
    sender_service: NotRequired[str]
    status: SagaStatus | str
    step: NotRequired[str | None]
    steps: list[SagaStepView]
    stuck_reason: NotRequired[SagaStuckReason | str | None]
    waiting_for: NotRequired[WaitingFor | None]
    was_restored: NotRequired[bool]


class ScheduleInput(TypedDict):
    """
    A schedule. It needs either `cron` or `every_seconds`.
    """

    catch_up: NotRequired[CatchUpPolicy | None]
    cron: NotRequired[str | None]
    enabled: NotRequired[bool | None]
    every_seconds: NotRequired[int | None]
    label: NotRequired[str | None]
    message: ScheduleMessage
    overlap: NotRequired[OverlapPolicy | None]
    time_zone: NotRequired[str | None]


class ScheduleSkipView(TypedDict):
    """
    A run that was left out.
    """

    reason: SkipReason | str
    scheduled_at: str


class ScheduleView(TypedDict):
    """
    A schedule. Its times have the offset of its time zone.
    """

    catch_up: CatchUpPolicy | str
    contents_hidden: NotRequired[bool]
    cron: NotRequired[str | None]
    disabled_by_operator: NotRequired[bool]
    enabled: bool
    every_seconds: NotRequired[int | None]
    label: NotRequired[str | None]
    last_run: NotRequired[ScheduleRunView | None]
    last_skip: NotRequired[ScheduleSkipView | None]
    message: ScheduleMessage
    name: str
    next_runs: list[str]
    overlap: OverlapPolicy | str
    overridden: NotRequired[dict[str, Any]]
    owners: NotRequired[dict[str, str]]
    time_zone: NotRequired[str | None]
    warnings: NotRequired[list[str]]


class ServiceSettingsInput(TypedDict):
    """
    Settings of a service. Each is optional.
    """

    breaker: NotRequired[BreakerInput | None]
    delivery: NotRequired[DeliveryInput | None]
    health_check: NotRequired[HealthCheckInput | None]
    message_types: NotRequired[list[str] | None]
    metadata: NotRequired[dict[str, Any] | None]
    retry: NotRequired[RetryInput | None]
    tags: NotRequired[list[str] | None]
    transactions: NotRequired[TransactionsInput | None]
    version: NotRequired[str | None]


class ServiceStats(TypedDict):
    """
    A service or a topic, and the messages to it.
    """

    backlog: int | None
    breaker: NotRequired[EffectiveState | str | None]
    checked: bool
    dead_letters: int | None
    deleted_topic: NotRequired[bool]
    failing: bool
    limited_by: NotRequired[LimitedBy | None]
    mode: NotRequired[str | None]
    name: str
    oldest_due_seconds: int | None
    outbox: NotRequired[OutboxView | None]
    paused: bool
    severity: NotRequired[Severity | str | None]
    sparkline: list[float]
    status: NotRequired[ServiceStatus | str | None]
    traffic: TrafficStats
    unpolled_since: NotRequired[str | None]


class ServiceStatsPage(TypedDict):
    """
    A page of services with their traffic.
    """

    coverage: StatsCoverage
    items: list[ServiceStats]
    next_cursor: str | None


class ServiceView(TypedDict):
    """
    A service.
    """

    breaker: NotRequired[BreakerSettings | None]
    created_at: str
    delivery: DeliveryView
    health_check: HealthCheckView
    instances: list[InstanceView]
    label: NotRequired[str | None]
    message_types: list[str]
    metadata: NotRequired[dict[str, Any] | None]
    name: str
    overridden: NotRequired[dict[str, Any]]
    owners: NotRequired[dict[str, str]]
    pause: NotRequired[ServicePause | None]
    paused: bool
    protected: bool
    retry: RetryView
    revision: int
    status: ServiceStatus | str
    tags: list[str]
    transactions: TransactionsView
    updated_at: str
    version: NotRequired[str | None]


class ServicesWatch(TypedDict):
    """
    The services that match the filter, at one log index.
    """

    index: int
    items: list[ServiceView]


class StatsPoint(TypedDict):
    """
    One step of a series.
    """

    backlog: int | None
    concurrency_limit: NotRequired[int | None]
    in_flight: NotRequired[int | None]
    seconds: float
    start: str
    traffic: TrafficStats


class StatsView(TypedDict):
    """
    The traffic of a period.
    """

    coverage: StatsCoverage
    denials: NotRequired[list[DenialCount]]
    flows: list[FlowStats]
    flows_total: int
    series: list[StatsPoint]
    services: list[ServiceStats]
    traffic: TrafficStats


class StepView(TypedDict):
    """
    One step of a transaction.
    """

    at: str
    reason: NotRequired[str | None]
    status: TransactionStatus | str


class TestView(TypedDict):
    """
    The result of a test message.
    """

    attempt: NotRequired[AttemptView | None]
    error: NotRequired[str | None]
    message_id: str
    status: MessageStatus | str


class TopicPage(TypedDict):
    """
    A page of topics, sorted by name.
    """

    items: list[TopicView]
    next_cursor: str | None


class TransactionItem(TypedDict):
    """
    A transaction in a list.
    """

    created_at: str
    expires_at: str | None
    id: str
    messages: int
    outcome: TransactionOutcome | str | None
    owner: str
    participants: list[str]
    status: TransactionStatus | str
    stuck: list[str]


class TransactionPage(TypedDict):
    """
    A page of transactions, oldest first.
    """

    items: list[TransactionItem]
    next_cursor: str | None
    pause: NotRequired[PauseView | None]


class TransactionView(TypedDict):
    """
    A transaction, with its history.
    """

    epoch: int
    expires_at: str | None
    id: str
    messages: list[str]
    metadata: NotRequired[dict[str, Any] | None]
    outcome: TransactionOutcome | str | None
    owner: str
    participants: list[BranchView]
    status: TransactionStatus | str
    timeline: list[StepView]
    timeout_seconds: int
    version: int


class WaitingFlow(TypedDict):
    """
    The messages of one sender and one tenant.
    """

    sender_service: str
    tenant: NotRequired[str | None]
    waiting: int
    waiting_for: NotRequired[WaitingFor | None]


class WaitingFlowList(TypedDict):
    """
    The flows with the most messages that wait for a service.
    """

    estimated: bool
    items: list[WaitingFlow]


AckBatchItem: TypeAlias = LeaseView | Problem


class AckBatchView(TypedDict):
    """
    The result of a batch of acks.
    """

    results: list[AckBatchItem]


BatchItem: TypeAlias = AcceptedView | Problem


class BatchView(TypedDict):
    """
    The result of a batch.
    """

    results: list[BatchItem]


class BreakerDetail(BreakerView):
    """
    A service's breaker with the evidence behind its state.
    """

    backlog: NotRequired[BreakerBacklog | None]
    config: BreakerConfigView
    decide_at: NotRequired[str | None]
    live_failure_count: int
    probe: NotRequired[ProbeView | None]
    successes: int
    votes: list[VoteView]
    windows: list[WindowView]


class BreakerPage(TypedDict):
    """
    Breakers, by service.
    """

    items: list[BreakerView]
    next_cursor: str | None


class ClusterView(TypedDict):
    """
    The cluster, as one node knows it.
    """

    cluster_id: str | None
    generation: int
    groups: GroupsView
    node_id: int
    nodes: list[NodeView]
    standstill: NotRequired[StandstillView | None]
    store: NotRequired[StoreView | None]
    upgrade: UpgradeView


class DeliveredMessage(TypedDict):
    """
    A message, as its target gets it.
    """

    attempt: int
    content: Any
    created_at: str
    id: str
    idempotency_key: NotRequired[str | None]
    message_type: str
    metadata: dict[str, Any]
    ordering_key: NotRequired[str | None]
    publication_id: NotRequired[str | None]
    saga: NotRequired[SagaContext | None]
    schedule: NotRequired[ScheduleOrigin | None]
    sender_service: str
    target_service: str
    tenant: NotRequired[str | None]
    topic: NotRequired[str | None]


class InstanceHealth(TypedDict):
    """
    Health of an instance.
    """

    checked_by: NotRequired[int | None]
    health: HealthView | str
    health_since: str
    id: str
    last_check: NotRequired[InstanceCheck | None]
    last_check_missing: NotRequired[str | None]
    maintenance: bool
    resting: NotRequired[InstanceRest | None]
    url: str


class JobPage(TypedDict):
    """
    Jobs, the newest first.
    """

    items: list[JobView]


class MessageView(TypedDict):
    """
    A message with its current state.
    """

    attempts: NotRequired[list[AttemptView] | None]
    content: Any
    contents_hidden: NotRequired[bool]
    copies: NotRequired[list[CopyView] | None]
    created_at: str
    dead_at: NotRequired[str | None]
    deliver_at: NotRequired[str | None]
    erased_at: NotRequired[str | None]
    error_message: str | None
    expires_at: NotRequired[str | None]
    held_back_by: NotRequired[HeldBackBy | str | None]
    id: str
    keep_reply: NotRequired[bool]
    max_retries: NotRequired[int | None]
    message_type: str
    metadata: NotRequired[dict[str, Any] | None]
    ordering_key: NotRequired[str | None]
    priority: int
    processed_at: str | None
    publication_id: NotRequired[str | None]
    reason: NotRequired[DeadReason | str | None]
    reply: NotRequired[ReplyView | None]
    retry_at: NotRequired[str | None]
    retry_count: int
    saga: NotRequired[SagaOrigin | None]
    schedule: NotRequired[ScheduleOrigin | None]
    sender_service: str
    status: MessageStatus | str
    target_reason: NotRequired[str | None]
    target_service: str
    tenant: NotRequired[str | None]
    topic: NotRequired[str | None]
    trace_id: NotRequired[str | None]
    waiting_for: NotRequired[WaitingFor | None]


class ReceiveInput(TypedDict):
    """
    How many messages to receive, and for how long.
    """

    ahead: NotRequired[int | None]
    lease_seconds: NotRequired[int | None]
    max: NotRequired[int | None]
    results: NotRequired[list[ResultInput] | None]
    wait_seconds: NotRequired[int | None]


class ReceivedMessage(TypedDict):
    """
    A message under a lease: the body that a push would send, with the end of the lease.
    """

    attempt: int
    content: Any
    created_at: str
    id: str
    idempotency_key: NotRequired[str | None]
    lease_until: str
    message_type: str
    metadata: dict[str, Any]
    ordering_key: NotRequired[str | None]
    publication_id: NotRequired[str | None]
    saga: NotRequired[SagaContext | None]
    schedule: NotRequired[ScheduleOrigin | None]
    sender_service: str
    snoozes: NotRequired[int | None]
    target_service: str
    tenant: NotRequired[str | None]
    topic: NotRequired[str | None]
    traceparent: NotRequired[str | None]
    tracestate: NotRequired[str | None]


class RegisteredView(TypedDict):
    """
    A service that was registered or updated.
    """

    revision: int
    secret: NotRequired[str | None]
    service: ServiceView
    warnings: NotRequired[list[str]]


class SagaInput(TypedDict):
    """
    A saga to start. The whole body has at most 64 KiB.
    """

    key: NotRequired[str | None]
    on_end: NotRequired[SagaEndInput | None]
    sender_service: NotRequired[str | None]
    steps: list[SagaStepInput]
    tenant: NotRequired[str | None]
    timeout_seconds: NotRequired[int | None]


class SchedulePage(TypedDict):
    """
    A page of schedules, sorted by name.
    """

    items: list[ScheduleView]
    next_cursor: str | None


class ServiceHealth(TypedDict):
    """
    Health of a service and each of its instances.
    """

    breaker: NotRequired[EffectiveState | str | None]
    checked: NotRequired[bool]
    instances: list[InstanceHealth]
    last_delivery_at: NotRequired[str | None]
    last_failure_at: NotRequired[str | None]
    last_poll_at: NotRequired[str | None]
    pause: NotRequired[ServicePause | None]
    paused: bool
    protected: bool
    service: str
    status: ServiceStatus | str


class ServicePage(TypedDict):
    """
    A page of services, sorted by name.
    """

    default_max_concurrency: NotRequired[int]
    items: list[ServiceView]
    next_cursor: str | None
    records_owners: NotRequired[bool]


class StartJobResult(TypedDict):
    """
    The fields of `JobPreview` or `JobView`. The HTTP status says which.
    """

    action: NotRequired[JobAction | str]
    cutoff: NotRequired[str]
    done: NotRequired[int]
    ended_at: NotRequired[str | None]
    excluded: NotRequired[list[JobExclusion]]
    failed: NotRequired[int]
    filter: NotRequired[JobFilter]
    history_since: NotRequired[str | None]
    id: NotRequired[int]
    matched: int | None
    more: NotRequired[bool]
    newest: NotRequired[list[MessageView]]
    out_of_order: NotRequired[int | None]
    rate_per_second: NotRequired[int]
    reason: NotRequired[str | None]
    remaining: NotRequired[int | None]
    sagas: NotRequired[int | None]
    skipped: NotRequired[int]
    started_at: NotRequired[str]
    started_by: NotRequired[str]
    status: NotRequired[JobStatus | str]
    stopped_by: NotRequired[str | None]
    subscriber: NotRequired[str | None]
    waiting_for: NotRequired[str | None]


class TimelineEntry(TypedDict):
    """
    A message, a saga or a transaction. The field that `kind` names has it, and a copy is in `message`.
    """

    at: str
    kind: TimelineKind | str
    message: NotRequired[MessageView | None]
    saga: NotRequired[SagaItem | None]
    transaction: NotRequired[TransactionItem | None]
    transaction_id: NotRequired[str | None]


class TimelineView(TypedDict):
    """
    Everything with one correlation id.
    """

    items: list[TimelineEntry]
    more_messages: bool
    more_transactions: bool


class JobPreview(TypedDict):
    """
    What a job would take now.
    """

    cutoff: str
    excluded: list[JobExclusion]
    history_since: NotRequired[str | None]
    matched: int
    more: bool
    newest: list[MessageView]
    out_of_order: NotRequired[int | None]
    sagas: NotRequired[int | None]


class MessagePage(TypedDict):
    """
    A page of messages, newest first, without their attempts.
    """

    items: list[MessageView]
    next_cursor: str | None
    searched_to: NotRequired[str | None]


class ReceivedBatch(TypedDict):
    """
    The messages that a consumer has received.
    """

    messages: list[ReceivedMessage]
    results: NotRequired[list[AckBatchItem]]
