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

  - interval: 1m
    input_series:
      - {series: 'hub_bridge_refused_total{route="queue invoices to invoices"}', values: 0x4 1x20}
      - {series: 'hub_bridge_refused_total{route="billing to exchange orders"}', values: 3x25}
    alert_rule_test:
      - {alertname: MessageHubBridgeRefusals, eval_time: 4m, exp_alerts: []}
      - alertname: MessageHubBridgeRefusals
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, route: queue invoices to invoices}
            exp_annotations:
              summary: "The route queue invoices to invoices has refused messages: see its error queue or the bridge's log"
      - {alertname: MessageHubBridgeRefusals, eval_time: 21m, exp_alerts: []}
