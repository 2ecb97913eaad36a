rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'idlemesh_keeper_entries{instance="a",mesh="m"}', values: 10+10x20}
      - {series: 'idlemesh_keeper_entries{instance="b",mesh="m"}', values: 5+10x20}
      - {series: 'idlemesh_keeper_entries{instance="stuck",mesh="m"}', values: 10+0x20}
      - {series: 'idlemesh_keeper_entries{instance="c",mesh="other"}', values: 1+0x20}
      - {series: 'idlemesh_mesh_connections{instance="a"}', values: 1+0x20}
      - {series: 'idlemesh_mesh_connections{instance="gone"}', values: 1 1 stale}
      - {series: 'idlemesh_keeper_has_leader{instance="a"}', values: 1+0x13 0 1+0x6}
      - {series: 'idlemesh_keeper_has_leader{instance="stuck"}', values: 1+0x10 0+0x10}
    alert_rule_test:
      - eval_time: 15m
        alertname: IdlemeshNoLeader
        exp_alerts:
          - exp_labels: {instance: stuck, severity: critical}
            exp_annotations: {summary: stuck knows no leader; see meshctl mesh keeper list}
      - eval_time: 15m
        alertname: IdlemeshKeeperBehind
        exp_alerts:
          - exp_labels: {instance: stuck, mesh: m, severity: critical}
            exp_annotations: {summary: stuck is minutes behind the ledger; see meshctl mesh keeper list}
      - eval_time: 15m
        alertname: IdlemeshNodeGone
        exp_alerts:
          - exp_labels: {instance: gone, severity: warning}
            exp_annotations: {summary: gone is not responding}
