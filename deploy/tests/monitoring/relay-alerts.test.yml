rule_files: [../../prometheus/relay-alerts.yml]

tests:
  - interval: 1m
    input_series:
      - {series: hub_relay_oldest_row_seconds, values: 0+60x10}
      - {series: hub_relay_ready, values: 1 0x9}
    alert_rule_test:
      - {alertname: MessageHubOutboxStuck, eval_time: 5m, exp_alerts: []}
      - alertname: MessageHubOutboxStuck
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: A row of hub_outgoing has waited for 6m 0s}
      - {alertname: MessageHubRelayFailing, eval_time: 5m, exp_alerts: []}
      - alertname: MessageHubRelayFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: The relay cannot use its database or the hub}
