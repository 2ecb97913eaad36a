groups:
  - name: idlemesh
    rules:
      - alert: IdlemeshNodeGone
        expr: max_over_time(idlemesh_mesh_connections[1h]) unless idlemesh_mesh_connections
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is not responding"}
      - alert: IdlemeshProviderCutOff
        expr: idlemesh_mesh_connections == 0 and idlemesh_provider_slots unless idlemesh_gateway_jobs
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot reach a gateway; run meshctl doctor there"}
      - alert: IdlemeshKeeperBehind
        expr: idlemesh_keeper_entries < on (mesh) group_left max by (mesh) (idlemesh_keeper_entries offset 2m)
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is minutes behind the ledger; see meshctl mesh keeper list"}
      - alert: IdlemeshNoLeader
        expr: idlemesh_keeper_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} knows no leader; see meshctl mesh keeper list"}
      - alert: IdlemeshKeeperDown
        expr: idlemesh_keeper_voters_up < idlemesh_keeper_members
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} misses a keeper; see meshctl mesh status"}
      - alert: IdlemeshQuorumLost
        expr: idlemesh_keeper_voters_up < idlemesh_keeper_quorum
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} reaches no quorum of keepers; see meshctl mesh status"}
      - alert: IdlemeshProblem
        expr: idlemesh_problem{kind!="no_leader"} == 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has the problem {{ $labels.kind }}; see meshctl node status there"}
      - alert: IdlemeshDiskFilling
        expr: idlemesh_disk_free_bytes < 2^30 or predict_linear(idlemesh_disk_free_bytes[6h], 86400) < 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has under 1 GiB of disk space, or will have none within a day"}
      - alert: IdlemeshQueueLong
        expr: min_over_time(idlemesh_gateway_queued_tasks[15m]) > 100
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has had over 100 waiting tasks for a long time; add providers"}
      - alert: IdlemeshJobsFailing
        expr: >-
          sum without (reason) (increase(idlemesh_gateway_jobs_ended_total{reason=~"gave-up|expired"}[15m]))
          > (sum without (reason) (increase(idlemesh_gateway_jobs_ended_total[15m])) / 10 > 0.5)
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} could not run over a tenth of its jobs; see meshctl job explain"}
      - alert: IdlemeshChecksFailing
        expr: sum without (result) (increase(idlemesh_gateway_checks_total{result=~"failed|suspect"}[1h])) > 0
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has found a wrong result; see meshctl ledger query --type check"}
      - alert: IdlemeshSlowCommits
        expr: histogram_quantile(0.95, rate(idlemesh_ledger_commit_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has slow ledger commits"}
      - alert: IdlemeshWorkersLost
        expr: increase(idlemesh_sandbox_workers_lost_total[30m]) > 5
        for: 0m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has crashing workers; see its log"}
      - alert: IdlemeshModelDown
        expr: idlemesh_serve_waiting > 0 and idlemesh_serve_replicas == 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has queued requests but no replica; see meshctl job explain"}
