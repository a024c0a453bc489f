# Run by `promtool test rules`: a healthy cluster fires nothing, each trouble fires its alert.
rule_files:
  - ../../prometheus/recording.rules.yml
  - ../../prometheus/alerts.rules.yml

evaluation_interval: 15s

tests:
  - name: A healthy cluster is quiet
    interval: 15s
    input_series:
      - series: up{job="message-hub", instance="a"}
        values: 1x240
      - series: hub_check_status{job="message-hub", instance="a", check="control"}
        values: 0x240
      # An operator drains the node, or its disk is judged by its own alert.
      - series: hub_check_status{job="message-hub", instance="a", check="drain"}
        values: 2x240
      - series: hub_raft_majority_lost{job="message-hub", instance="a", group="control"}
        values: 1x240
      # One node is cut off, the others go on.
      - series: hub_raft_majority_lost{job="message-hub", instance="b", group="control"}
        values: 0x240
      - series: hub_raft_leader_changes_total{job="message-hub", instance="a", group="control"}
        values: 0+1x240
      - series: hub_raft_failovers_total{job="message-hub", instance="a", group="control"}
        values: 0x200 2x40
      - series: hub_raft_follower_lag_entries{job="message-hub", instance="a", group="control", follower="1"}
        values: 0x240
      - series: hub_service_backlog_messages{job="message-hub", instance="a", service="(others)"}
        values: 0x240
      - series: hub_service_oldest_due_seconds{job="message-hub", instance="a", service="(others)"}
        values: 0x240
      - series: hub_service_dead_letters{job="message-hub", instance="a", service="(others)"}
        values: 0x240
      - series: hub_dead_letter_limit_ratio{job="message-hub", instance="a"}
        values: 0.4x240
      # Senders may take a while to decide.
      - series: hub_held_message_oldest_undecided_seconds{job="message-hub", instance="a"}
        values: 60x240
      - series: hub_breaker_state{job="message-hub", instance="a", service="story"}
        values: 0x240
      - series: hub_transaction_oldest_in_doubt_seconds{job="message-hub", instance="a"}
        values: 0x240
      # The participant followed the decision when it was called again.
      - series: hub_transaction_stuck_branches{job="message-hub", instance="a", service="story"}
        values: 0x200 1x8 0x30
      - series: hub_sagas_open{job="message-hub", instance="a", status="running"}
        values: 50x240
      - series: hub_sagas_open{job="message-hub", instance="a", status="stuck"}
        values: 0x200 1x8 0x30
      # A backup of the database takes a while.
      - series: hub_postgres_vacuum_lag_transactions{job="message-hub", instance="a"}
        values: 0x200 200000x30 0x8
      - series: hub_http_requests_total{job="message-hub", instance="a", route="/api/v1/messages", status="202"}
        values: 0+100x240
      - series: hub_http_requests_total{job="message-hub", instance="a", route="/api/v1/messages", status="500"}
        values: 0+1x240
      - series: hub_disk_free_bytes{job="message-hub", instance="a"}
        values: 3000x240
      - series: hub_disk_reserve_bytes{job="message-hub", instance="a"}
        values: 1000x240
      - series: hub_clock_offset_seconds{job="message-hub", instance="a"}
        values: 0.1x240
      - series: hub_certificate_expiry_timestamp_seconds{job="message-hub", instance="a", setting="delivery.ca_file", number="1"}
        values: 9000000x240
    alert_rule_test:
      - {alertname: MessageHubNodeDown, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubNodeMissing, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubNodeNotReady, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubNodeDegraded, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubNoLeader, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubLeaderChanges, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubFollowerBehind, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubMessagesWait, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubMessagesHeld, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubDeadLetters, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubDeadLettersNearLimit, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubBreakerOpen, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubTransactionsInDoubt, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubTransactionsStuck, eval_time: 52m, exp_alerts: []}
      - {alertname: MessageHubSagasStuck, eval_time: 52m, exp_alerts: []}
      - {alertname: MessageHubRequestsFail, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubDiskLow, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubVacuumHeldBack, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubClockOff, eval_time: 55m, exp_alerts: []}
      - {alertname: MessageHubCertificateEnds, eval_time: 55m, exp_alerts: []}

  - name: Without any series, the alerts on the whole cluster fire
    interval: 15s
    input_series: []
    alert_rule_test:
      - alertname: MessageHubNodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: Prometheus knows no node}
      - alertname: MessageHubNoLeader
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: Nobody leads the cluster}
      - alertname: MessageHubFollowerBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: No leader reports how far its followers are}
      - alertname: MessageHubMessagesWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: No leader reports what waits}
      - alertname: MessageHubDeadLetters
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: No leader reports dead letters}

  - name: Each trouble fires its alert
    interval: 15s
    input_series:
      - series: up{job="message-hub", instance="a"}
        values: 0x240
      - series: hub_check_status{job="message-hub", instance="a", check="store"}
        values: 2x240
      - series: hub_check_status{job="message-hub", instance="a", check="cache"}
        values: 1x240
      - series: hub_raft_majority_lost{job="message-hub", instance="a", group="messages"}
        values: 1x240
      - series: hub_raft_failovers_total{job="message-hub", instance="a", group="messages"}
        values: 0+1x240
      - series: hub_raft_follower_lag_entries{job="message-hub", instance="a", group="messages", follower="3"}
        values: 5000x240
      # The old leader and the new one: the larger figure counts.
      - series: hub_service_oldest_due_seconds{job="message-hub", instance="a", service="story"}
        values: 1200x240
      - series: hub_service_oldest_due_seconds{job="message-hub", instance="b", service="story"}
        values: 0x240
      - series: hub_held_message_oldest_undecided_seconds{job="message-hub", instance="a"}
        values: 900x240
      - series: hub_held_message_oldest_undecided_seconds{job="message-hub", instance="b"}
        values: 0x240
      - series: hub_service_dead_letters{job="message-hub", instance="a", service="story"}
        values: 7x240
      - series: hub_dead_letter_limit_ratio{job="message-hub", instance="a"}
        values: 0.75x240
      - series: hub_breaker_state{job="message-hub", instance="a", service="story"}
        values: 2x240
      - series: hub_transaction_oldest_in_doubt_seconds{job="message-hub", instance="a"}
        values: 360x240
      # Each node shows the figure of the whole cluster.
      - series: hub_transaction_stuck_branches{job="message-hub", instance="a", service="story"}
        values: 2x240
      - series: hub_transaction_stuck_branches{job="message-hub", instance="b", service="story"}
        values: 2x240
      - series: hub_sagas_open{job="message-hub", instance="a", status="stuck"}
        values: 3x240
      - series: hub_sagas_open{job="message-hub", instance="b", status="stuck"}
        values: 3x240
      - series: hub_postgres_vacuum_lag_transactions{job="message-hub", instance="a"}
        values: 250000x240
      - series: hub_http_requests_total{job="message-hub", instance="a", route="/api/v1/messages", status="202"}
        values: 0+3x240
      - series: hub_http_requests_total{job="message-hub", instance="a", route="/api/v1/messages", status="503"}
        values: 0+1x240
      - series: hub_disk_free_bytes{job="message-hub", instance="a"}
        values: 1024x240
      - series: hub_disk_reserve_bytes{job="message-hub", instance="a"}
        values: 1000x240
      - series: hub_clock_offset_seconds{job="message-hub", instance="a"}
        values: 60x240
      - series: hub_certificate_expiry_timestamp_seconds{job="message-hub", instance="a", setting="delivery.ca_file", number="1"}
        values: 89400x240
    alert_rule_test:
      - alertname: MessageHubNodeDown
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, job: message-hub, instance: a}
            exp_annotations: {summary: a does not answer}
      - alertname: MessageHubNodeNotReady
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, job: message-hub, instance: a, check: store}
            exp_annotations: {summary: "a takes no traffic: its check `store` fails"}
      - alertname: MessageHubNodeDegraded
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: message-hub, instance: a, check: cache}
            exp_annotations: {summary: "a works with less than usual: see its check `cache`"}
      - alertname: MessageHubNoLeader
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, group: messages}
            exp_annotations: {summary: Nobody leads the group `messages`}
      - alertname: MessageHubLeaderChanges
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, group: messages}
            exp_annotations: {summary: "`messages` lost its leader 60 times in 15 minutes"}
      - alertname: MessageHubFollowerBehind
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, group: messages, follower: "3"}
            exp_annotations: {summary: Node 3 is 5k entries behind}
      - alertname: MessageHubMessagesWait
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, service: story}
            exp_annotations: {summary: Messages for `story` have been waiting for 20m 0s}
      - alertname: MessageHubMessagesHeld
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: The sender of a held message should have decided about it 15m 0s ago}
      - alertname: MessageHubDeadLetters
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, service: story}
            exp_annotations: {summary: 7 messages to `story` were given up}
      - alertname: MessageHubDeadLettersNearLimit
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: Dead letters take 75% of the limit at which messages are refused}
      - alertname: MessageHubBreakerOpen
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, service: story}
            exp_annotations: {summary: "`story` gets no deliveries: its circuit breaker is open"}
      - alertname: MessageHubTransactionsInDoubt
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: A transaction has kept its participants waiting for 6m 0s}
      - alertname: MessageHubTransactionsStuck
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, service: story}
            exp_annotations: {summary: "`story` did not follow the decision on 2 transactions"}
      - alertname: MessageHubSagasStuck
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "3 sagas are stuck, and need an operator"}
      - alertname: MessageHubRequestsFail
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: a fails 25% of its requests}
      - alertname: MessageHubDiskLow
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical, job: message-hub, instance: a}
            exp_annotations: {summary: a has 1kiB of disk left}
      - alertname: MessageHubVacuumHeldBack
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: PostgreSQL has removed no deleted rows for 250k transactions}
      - alertname: MessageHubClockOff
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: message-hub, instance: a}
            exp_annotations: {summary: The clock of a is 1m 0s off}
      - alertname: MessageHubCertificateEnds
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: message-hub, instance: a, setting: delivery.ca_file, number: "1"}
            exp_annotations: {summary: "A certificate of a (`delivery.ca_file`) ends in 1d 0h 0m 0s"}

  - name: A healthy hub does not hide the trouble of one in another namespace
    interval: 15s
    input_series:
      - series: up{job="message-hub", namespace="shop", instance="a"}
        values: 1x60
      - series: up{job="message-hub", namespace="staging", instance="b"}
        values: 1x60
      - series: hub_raft_majority_lost{namespace="shop", instance="a", group="control"}
        values: 0x60
      - series: hub_raft_majority_lost{namespace="staging", instance="b", group="control"}
        values: 1x60
      - series: hub_raft_follower_lag_entries{namespace="shop", instance="a", group="control", follower="1"}
        values: 0x60
      - series: hub_service_oldest_due_seconds{namespace="shop", instance="a", service="story"}
        values: 0x60
      - series: hub_service_dead_letters{namespace="shop", instance="a", service="story"}
        values: 0x60
    alert_rule_test:
      - alertname: MessageHubNoLeader
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: staging, group: control}
            exp_annotations: {summary: Nobody leads the group `control`}
      - alertname: MessageHubFollowerBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: staging}
            exp_annotations: {summary: No leader reports how far its followers are}
      - alertname: MessageHubMessagesWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: staging}
            exp_annotations: {summary: No leader reports what waits}
      - alertname: MessageHubDeadLetters
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: staging}
            exp_annotations: {summary: No leader reports dead letters}

  - name: A node is missing if the leader or the chart counts more than Prometheus
    interval: 15s
    input_series:
      - series: up{job="message-hub", namespace="shop", instance="a"}
        values: 1x60
      - series: up{job="message-hub", namespace="staging", instance="b"}
        values: 1x60
      - series: hub_raft_follower_lag_entries{namespace="shop", instance="a", group="control", follower="1"}
        values: 0x60
      - series: hub_raft_follower_lag_entries{namespace="shop", instance="a", group="control", follower="2"}
        values: 0x60
      - series: namespace:hub_nodes:desired{namespace="staging"}
        values: 3x60
    alert_rule_test:
      - alertname: MessageHubNodeMissing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop}
            exp_annotations: {summary: Prometheus has no target for 1 of the hub's nodes}
          - exp_labels: {severity: critical, namespace: staging}
            exp_annotations: {summary: Prometheus has no target for 2 of the hub's nodes}

  - name: A follower that does not catch up is an alert within a minute, and a single failed transfer is none
    interval: 15s
    input_series:
      - series: hub_check_status{job="message-hub", instance="a", check="replication"}
        values: 1 stale _ _ _ 1x20
    alert_rule_test:
      - {alertname: MessageHubFollowerStuck, eval_time: 1m, exp_alerts: []}
      - alertname: MessageHubFollowerStuck
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "A node answers, but does not catch up: `message-hub cluster status` says why"}

  - name: A replica that has diverged is an alert
    interval: 1m
    input_series:
      - series: hub_raft_replicas_differ{job="message-hub", instance="a", group="messages"}
        values: 0 1 1 1 0
    alert_rule_test:
      - {alertname: MessageHubReplicasDiffer, eval_time: 0m, exp_alerts: []}
      - alertname: MessageHubReplicasDiffer
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: message-hub, instance: a, group: messages}
            exp_annotations: {summary: "The replica of `messages` on a has diverged: see `message-hub overview`"}

  - name: A data loss is an alert until it is acknowledged
    interval: 1m
    input_series:
      - series: hub_postgres_data_loss{job="message-hub", instance="a"}
        values: 0 1 1 0 0
    alert_rule_test:
      - alertname: MessageHubDataLoss
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "PostgreSQL has lost acknowledged writes: `message-hub overview` names the span"}
      - {alertname: MessageHubDataLoss, eval_time: 4m, exp_alerts: []}

  - name: Ordering keys are an alert once they have been blocked for five minutes
    interval: 1m
    input_series:
      - series: hub_service_blocked_keys{job="message-hub", instance="a", service="ledger"}
        values: 0 2 2 2 2 2 2 2 0
    alert_rule_test:
      - {alertname: MessageHubKeysBlocked, eval_time: 4m, exp_alerts: []}
      - alertname: MessageHubKeysBlocked
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, service: ledger}
            exp_annotations: {summary: "2 ordering keys of `ledger` are blocked"}

  - name: A paused tenant is an alert after five minutes
    interval: 1m
    input_series:
      - series: hub_service_paused_tenants{job="message-hub", instance="a", service="webhooks"}
        values: 0 2 2 2 2 2 2 2 0
    alert_rule_test:
      - {alertname: MessageHubTenantPaused, eval_time: 4m, exp_alerts: []}
      - alertname: MessageHubTenantPaused
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, service: webhooks}
            exp_annotations: {summary: "`webhooks` keeps failing the messages of 2 tenants, which are paused"}

  - name: An outbox is an alert once it has been unhealthy for two minutes
    interval: 1m
    input_series:
      - series: hub_service_outbox_unhealthy{job="message-hub", instance="a", service="shop"}
        values: 0 1 1 1 1 0
    alert_rule_test:
      - {alertname: MessageHubOutboxUnhealthy, eval_time: 2m, exp_alerts: []}
      - alertname: MessageHubOutboxUnhealthy
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, service: shop}
            exp_annotations: {summary: "The outbox of `shop` is stuck, or has no working relay"}

  - name: Many or lasting refusals fire an alert, but neither one typo nor a stranger does
    interval: 1m
    input_series:
      - series: hub_recent_refusals{instance="a", sender="(unknown)", code="HUB-1102"}
        values: 9000x60
      - series: hub_recent_refusals{instance="a", sender="typo", code="HUB-1202"}
        values: 1x10 stale
      - series: hub_recent_refusals{instance="a", sender="rare", code="HUB-1103"}
        values: 2x60
      - series: hub_recent_refusals{instance="a", sender="batch", code="HUB-1202"}
        values: _x15 50x10 stale
    alert_rule_test:
      - {alertname: MessageHubWorkRefused, eval_time: 9m, exp_alerts: []}
      - alertname: MessageHubWorkRefused
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, sender: rare, code: HUB-1103}
            exp_annotations: {summary: "The hub refuses work of `rare` with HUB-1103: see `message-hub overview`"}
          - exp_labels: {severity: warning, sender: batch, code: HUB-1202}
            exp_annotations: {summary: "The hub refuses work of `batch` with HUB-1202: see `message-hub overview`"}
