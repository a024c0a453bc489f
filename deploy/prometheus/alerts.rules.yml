# Alerts on problems that need a person. docs/runbook.md has a section for each, under the same name.
# Figures about the whole cluster come from its leader. If they are missing, the alerts that need them fire, too.
# The label `namespace` keeps hubs apart: `unless` finds a hub that lacks a figure, `absent` fires if there is no hub at all.
groups:
  - name: message-hub-alerts
    rules:
      - alert: MessageHubNodeDown
        expr: up{job=~".*message-hub.*"} == 0 or absent(up{job=~".*message-hub.*"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ with $labels.instance }}{{ . }} does not answer{{ else }}Prometheus knows no node{{ end }}"

      # A Pending pod is no target, so it has no `up`. The leader reports a lag for each member, and the Helm chart
      # records its `replicas`.
      - alert: MessageHubNodeMissing
        expr: >-
          max by (namespace) (
            count by (namespace, instance) (hub_raft_follower_lag_entries{group="control"})
            or namespace:hub_nodes:desired
          ) - namespace:hub_nodes:count > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no target for {{ $value }} of the hub's nodes"

      - alert: MessageHubNodeNotReady
        expr: hub_check_status{check!="drain"} == 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} takes no traffic: its check `{{ $labels.check }}` fails"

      - alert: MessageHubNodeDegraded
        expr: hub_check_status{check!~"clock|disk|replicas|replication|vacuum"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} works with less than usual: see its check `{{ $labels.check }}`"

      - alert: MessageHubNoLeader
        expr: >-
          group:hub_raft_majority_lost:min == 1
          or (namespace:hub_nodes:count unless on (namespace) group:hub_raft_majority_lost:min)
          or on () absent(group:hub_raft_majority_lost:min)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Nobody leads {{ with $labels.group }}the group `{{ . }}`{{ else }}the cluster{{ end }}"

      # A leader that is stopped or drained transfers its leadership, which is no failover. The threshold stands for three,
      # because `increase` extrapolates.
      - alert: MessageHubLeaderChanges
        expr: sum by (namespace, group) (increase(hub_raft_failovers_total[15m])) > 2.5
        labels:
          severity: warning
        annotations:
          summary: "`{{ $labels.group }}` lost its leader {{ $value | printf \"%.0f\" }} times in 15 minutes"

      - alert: MessageHubFollowerBehind
        expr: >-
          max by (namespace, group, follower) (hub_raft_follower_lag_entries) > 2000
          or (namespace:hub_nodes:count unless on (namespace) hub_raft_follower_lag_entries)
          or on () absent(hub_raft_follower_lag_entries)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.follower }}Node {{ . }} is {{ $value | humanize }} entries behind{{ else }}No leader
            reports how far its followers are{{ end }}

      - alert: MessageHubFollowerStuck
        expr: max by (namespace) (hub_check_status{check="replication"}) > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "A node answers, but does not catch up: `message-hub cluster status` says why"

      - alert: MessageHubReplicasDiffer
        expr: hub_raft_replicas_differ == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "The replica of `{{ $labels.group }}` on {{ $labels.instance }} has diverged: see `message-hub overview`"

      - alert: MessageHubMessagesWait
        expr: >-
          service:hub_service_oldest_due_seconds:max > 600
          or (namespace:hub_nodes:count unless on (namespace) service:hub_service_oldest_due_seconds:max)
          or on () absent(service:hub_service_oldest_due_seconds:max)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.service }}Messages for `{{ . }}` have been waiting for
            {{ $value | humanizeDuration }}{{ else }}No leader reports what waits{{ end }}

      - alert: MessageHubMessagesHeld
        expr: max by (namespace) (hub_held_message_oldest_undecided_seconds) > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The sender of a held message should have decided about it {{ $value | humanizeDuration }} ago"

      - alert: MessageHubKeysBlocked
        expr: max by (namespace, service) (hub_service_blocked_keys) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} ordering keys of `{{ $labels.service }}` are blocked"

      - alert: MessageHubTenantPaused
        expr: max by (namespace, service) (hub_service_paused_tenants) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "`{{ $labels.service }}` keeps failing the messages of {{ $value }} tenants, which are paused"

      - alert: MessageHubOutboxUnhealthy
        expr: max by (namespace, service) (hub_service_outbox_unhealthy) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The outbox of `{{ $labels.service }}` is stuck, or has no working relay"

      - alert: MessageHubDeadLetters
        expr: >-
          service:hub_service_dead_letters:max > 0
          or (namespace:hub_nodes:count unless on (namespace) service:hub_service_dead_letters:max)
          or on () absent(service:hub_service_dead_letters:max)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.service }}{{ $value }} messages to `{{ . }}` were given up{{ else }}No leader reports
            dead letters{{ end }}

      - alert: MessageHubDeadLettersNearLimit
        expr: max by (namespace) (hub_dead_letter_limit_ratio) >= 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Dead letters take {{ $value | humanizePercentage }} of the limit at which messages are refused

      - alert: MessageHubBreakerOpen
        expr: max by (namespace, service) (hub_breaker_state) == 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "`{{ $labels.service }}` gets no deliveries: its circuit breaker is open"

      - alert: MessageHubTransactionsInDoubt
        expr: max by (namespace) (hub_transaction_oldest_in_doubt_seconds) > 300
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A transaction has kept its participants waiting for {{ $value | humanizeDuration }}"

      - alert: MessageHubTransactionsStuck
        expr: max by (namespace, service) (hub_transaction_stuck_branches) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "`{{ $labels.service }}` did not follow the decision on {{ $value }} transactions"

      - alert: MessageHubSagasStuck
        expr: max by (namespace) (hub_sagas_open{status="stuck"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} sagas are stuck, and need an operator"

      - alert: MessageHubRequestsFail
        expr: >-
          sum by (namespace, instance) (rate(hub_http_requests_total{status=~"5..", route=~"/api/.*"}[5m]))
          / sum by (namespace, instance) (rate(hub_http_requests_total{route=~"/api/.*"}[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"

      # Ten refusals within ten minutes, or fewer that go on. Anyone who reaches the port can count as `(unknown)`.
      - alert: MessageHubWorkRefused
        expr: >-
          sum by (namespace, sender, code) (hub_recent_refusals{sender!="(unknown)"}) >= 10
          or (
            sum by (namespace, sender, code) (hub_recent_refusals{sender!="(unknown)"})
            and on (namespace, sender, code) hub_recent_refusals offset 15m
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The hub refuses work of `{{ $labels.sender }}` with {{ $labels.code }}: see `message-hub overview`"

      - alert: MessageHubDiskLow
        expr: hub_disk_free_bytes < 2 * hub_disk_reserve_bytes
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"

      - alert: MessageHubDataLoss
        expr: max by (namespace) (hub_postgres_data_loss) > 0
        labels:
          severity: critical
        annotations:
          summary: "PostgreSQL has lost acknowledged writes: `message-hub overview` names the span"

      - alert: MessageHubVacuumHeldBack
        expr: max by (namespace) (hub_postgres_vacuum_lag_transactions) > 100000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "PostgreSQL has removed no deleted rows for {{ $value | humanize }} transactions"

      - alert: MessageHubClockOff
        expr: hub_clock_offset_seconds > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off"

      - alert: MessageHubCertificateEnds
        expr: hub_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} (`{{ $labels.setting }}`) ends in {{ $value | humanizeDuration }}"
