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
