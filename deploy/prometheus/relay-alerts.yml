# For the Prometheus that scrapes `message-hub relay --listen` or `bridge --listen`. docs/outbox.md and docs/bridge.md say what to do.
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

      - alert: MessageHubBridgeRefusals
        expr: increase(hub_bridge_refused_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The route {{ $labels.route }} has refused messages: see its error queue or the bridge's log"
