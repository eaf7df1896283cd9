# What an operator should hear of. Each says what it means, and what to look at first. docs/metrics.md has the metrics;
# deploy/check/alerts.test.yaml, on what each fires and on what not. The labels `job`, `instance` and `namespace` are those
# that Prometheus gives to what it finds; where it finds no namespaces, that one is empty.
groups:
  - name: outpost
    rules:
      - alert: OutpostModuleUnplaced
        expr: max by (job, namespace) (outpost_cluster_modules{state="unplaced"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} modules are nowhere: no node may host them, or none is left"
          description: Calls of them wait, and then fail. `outpost status` names them, `outpost module describe MODULE` says why.
      - alert: OutpostModuleDegraded
        expr: max by (job, namespace) (outpost_cluster_modules{state="degraded"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} modules lack hosts"
          description: >-
            A module that one node hosts at a time is not served at all: its node is dead, and no other takes it. One with
            several hosts has fewer than it should. `outpost status` names them, `outpost module describe MODULE` says why.
      - alert: OutpostNotJoined
        expr: outpost_joined == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not joined its cluster"
          description: >-
            It serves nothing. Its log says what it waits for: nodes that it can't find, or a quorum of the voters, which
            it can't tell of before it has joined.
      - alert: OutpostNoLeader
        expr: max by (job, namespace) (outpost_placement_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: no node knows who leads the placement log
          description: >-
            Most voters are gone. Modules that one node hosts at a time are served no more once leases have ended, and
            nothing can be moved. Bring voters back: docs/kubernetes.md, Lose the quorum.
      - alert: OutpostLeaseLost
        expr: outpost_lease_held == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost touch with the cluster, and serves no module that one node hosts at a time"
          description: It can't reach the leader, or its clock or its threads stood still. Look at its log, and at the network.
      - alert: OutpostVoterUnreachable
        expr: max by (job, namespace) (outpost_placement_voters{state="unreachable"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} voters can't be reached"
          description: One more may cost the quorum. `outpost cluster voters` names them.
      - alert: OutpostModuleFailed
        expr: max by (job, namespace, instance, module) (outpost_module_instance{state="failed"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "module {{ $labels.module }} does not start on {{ $labels.instance }}"
          description: Its factory fails again and again. The node's log has the error, and so has `outpost status`.
      - alert: OutpostModuleImpaired
        expr: max by (job, namespace, module, kind) (outpost_module_problems{kind!~"dead-letters|backlog"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "module {{ $labels.module }} has a problem: {{ $labels.kind }}"
          description: Its state is not saved or can't be used. `outpost status` has the error.
      - alert: OutpostDeadLetters
        expr: max by (job, namespace, module, kind, target) (outpost_deliveries_dead_letters) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "module {{ $labels.module }} has dead letters of kind {{ $labels.kind }}"
          description: They wait for an operator. `outpost delivery list MODULE --dead-letters` has the errors.
      - alert: OutpostDeliveriesLate
        expr: max by (job, namespace, module, kind, target) (outpost_deliveries_lag_seconds{kind!="job"}) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "module {{ $labels.module }} has late deliveries of kind {{ $labels.kind }}"
          description: The receiver fails, is missing or is too slow. `outpost delivery list` has the last error.
      - alert: OutpostJobFailing
        expr: max by (job, namespace, module, target) (outpost_deliveries_lag_seconds{kind="job"}) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "job {{ $labels.target }} of module {{ $labels.module }} is failing"
          description: This lasts until a run succeeds. `outpost delivery list MODULE` has the last error.
      - alert: OutpostModuleErrors
        expr: >-
          sum by (job, namespace, module) (
            rate(outpost_module_call_errors_total{code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE|DEADLINE_EXCEEDED"}[5m])
          ) / sum by (job, namespace, module) (rate(outpost_module_calls_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls of module {{ $labels.module }} fail"
      - alert: OutpostPanics
        expr: sum by (job, namespace, module) (increase(outpost_module_panics_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "calls of module {{ $labels.module }} panic"
          description: Each is in the node's log, with its text.
      - alert: OutpostMoveStuck
        expr: max by (job, namespace) (outpost_cluster_moves{phase="sealed"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: callers have waited for a minute for a module that moves
          description: "`outpost status` names it; `outpost move MODULE --abort` leaves it where it is."
      - alert: OutpostCertificateNotRenewed
        expr: time() - outpost_certificate_renewal_timestamp_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            the {{ $labels.certificate }} certificate of {{ $labels.instance }} should have been replaced
            {{ $value | humanizeDuration }} ago
          description: >-
            Two thirds of its time are over. The new files are taken up without a restart: docs/security.md.
      - alert: OutpostCertificateExpires
        expr: outpost_certificate_expiry_timestamp_seconds - time() < 6 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            One that is issued for a day should have been replaced by now. The new files are taken up without a restart:
            docs/security.md.
      - alert: OutpostFilesUnusable
        expr: outpost_trust_invalid_files > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use changed certificates, keys or policies"
          description: What was in force stays, until the node restarts and does not start. Its log says what is wrong.
      - alert: OutpostGossipForged
        expr: >-
          sum by (job, namespace, instance) (
            rate(outpost_gossip_dropped_datagrams_total{reason=~"auth_failed|unknown_key|unencrypted"}[10m])
          ) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets gossip that nobody with a key of the cluster has sealed"
          description: A node has other keys (`outpost node list -o wide` shows whose), or somebody tries.
