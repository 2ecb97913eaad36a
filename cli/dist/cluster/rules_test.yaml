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
  - interval: 1m
    input_series:
      - {series: 'idlemesh_keeper_voters_up{instance="good"}', values: 3+0x38 2 3}
      - {series: 'idlemesh_keeper_members{instance="good"}', values: 3+0x40}
      - {series: 'idlemesh_keeper_voters_up{instance="bad"}', values: 3+0x20 2+0x20}
      - {series: 'idlemesh_keeper_members{instance="bad"}', values: 3+0x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshKeeperDown
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad misses a keeper; see meshctl mesh status"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_keeper_voters_up{instance="good"}', values: 2+0x40}
      - {series: 'idlemesh_keeper_quorum{instance="good"}', values: 2+0x40}
      - {series: 'idlemesh_keeper_voters_up{instance="bad"}', values: 3+0x20 1+0x20}
      - {series: 'idlemesh_keeper_quorum{instance="bad"}', values: 2+0x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshQuorumLost
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations: {summary: "bad reaches no quorum of keepers; see meshctl mesh status"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_problem{instance="good",kind="clock"}', values: 0+0x39 1}
      - {series: 'idlemesh_problem{instance="bad",kind="disk_full"}', values: 0+0x30 1+0x10}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshProblem
        exp_alerts:
          - exp_labels: {instance: bad, kind: disk_full, severity: critical}
            exp_annotations: {summary: "bad has the problem disk_full; see meshctl node status there"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_disk_free_bytes{instance="good"}', values: 50000000000-1000x40}
      - {series: 'idlemesh_disk_free_bytes{instance="bad"}', values: 50000000000-100000000x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshDiskFilling
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad has under 1 GiB of disk space, or will have none within a day"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_gateway_queued_tasks{instance="good"}', values: 0+0x30 5000+0x10}
      - {series: 'idlemesh_gateway_queued_tasks{instance="bad"}', values: 500+10x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshQueueLong
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad has had over 100 waiting tasks for a long time; add providers"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_gateway_jobs_ended_total{instance="good",reason="finished"}', values: 0+100x40}
      - {series: 'idlemesh_gateway_jobs_ended_total{instance="good",reason="gave-up"}', values: 0+1x40}
      - {series: 'idlemesh_gateway_jobs_ended_total{instance="bad",reason="finished"}', values: 0+10x40}
      - {series: 'idlemesh_gateway_jobs_ended_total{instance="bad",reason="gave-up"}', values: 0+5x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshJobsFailing
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad could not run over a tenth of its jobs; see meshctl job explain"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_gateway_checks_total{instance="good",result="passed"}', values: 0+1x40}
      - {series: 'idlemesh_gateway_checks_total{instance="good",result="failed"}', values: 0+0x40}
      - {series: 'idlemesh_gateway_checks_total{instance="bad",result="failed"}', values: 0+0x30 1+0x10}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshChecksFailing
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad has found a wrong result; see meshctl ledger query --type check"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_mesh_connections{instance="good"}', values: 1+0x40}
      - {series: 'idlemesh_provider_slots{instance="good"}', values: 2+0x40}
      - {series: 'idlemesh_mesh_connections{instance="bad"}', values: 1+0x20 0+0x20}
      - {series: 'idlemesh_provider_slots{instance="bad"}', values: 2+0x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshProviderCutOff
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad cannot reach a gateway; run meshctl doctor there"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_ledger_commit_seconds_bucket{instance="good",le="0.1"}', values: 0+9x40}
      - {series: 'idlemesh_ledger_commit_seconds_bucket{instance="good",le="1"}', values: 0+9x40}
      - {series: 'idlemesh_ledger_commit_seconds_bucket{instance="good",le="+Inf"}', values: 0+9x40}
      - {series: 'idlemesh_ledger_commit_seconds_bucket{instance="bad",le="0.1"}', values: 0+1x40}
      - {series: 'idlemesh_ledger_commit_seconds_bucket{instance="bad",le="1"}', values: 0+9x40}
      - {series: 'idlemesh_ledger_commit_seconds_bucket{instance="bad",le="+Inf"}', values: 0+9x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshSlowCommits
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad has slow ledger commits"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_sandbox_workers_lost_total{instance="good"}', values: 0+0x30 1+0x10}
      - {series: 'idlemesh_sandbox_workers_lost_total{instance="bad"}', values: 0+1x40}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshWorkersLost
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations: {summary: "bad has crashing workers; see its log"}
  - interval: 1m
    input_series:
      - {series: 'idlemesh_serve_waiting{instance="good"}', values: 3+0x40}
      - {series: 'idlemesh_serve_replicas{instance="good"}', values: 1+0x40}
      - {series: 'idlemesh_serve_waiting{instance="bad"}', values: 3+0x40}
      - {series: 'idlemesh_serve_replicas{instance="bad"}', values: 1+0x20 0+0x20}
    alert_rule_test:
      - eval_time: 40m
        alertname: IdlemeshModelDown
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations: {summary: "bad has queued requests but no replica; see meshctl job explain"}
