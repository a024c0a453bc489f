# For the Prometheus that scrapes `message-hub relay --listen`. docs/outbox.md says what to do.
groups:
  - name: message-hub-relay
    rules:
      - alert: MessageHubOutboxStuck
        expr: hub_relay_oldest_row_seconds > 300
        labels:
          severity: warning
        annotations:
          summary: "A row of hub_outgoing has waited for {{ $value | humanizeDuration }}"

      - alert: MessageHubRelayFailing
        expr: hub_relay_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The relay cannot use its database or the hub"
