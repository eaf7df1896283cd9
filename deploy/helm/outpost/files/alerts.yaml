# Prometheus alerting rules for Outpost. The metrics are documented in docs/metrics.md, and the rules are tested in
# deploy/check/alerts.test.yaml.
#
# The rules rely on the `job`, `instance` and `namespace` target labels that Prometheus attaches when scraping. They
# also work without a `namespace` label, for example outside Kubernetes.
groups:
  - name: outpost
    rules:
      - alert: OutpostModuleUnplaced
        expr: max by (job, namespace) (outpost_cluster_modules{state="unplaced"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: One or more modules are not placed on any node.
          description: >-
            {{ $value }} module(s) cannot be placed because no eligible node is available. Calls to these modules will
            wait and then fail. Run `outpost status` to list the affected modules and `outpost module describe MODULE`
            to find the cause.
      - alert: OutpostModuleDegraded
        expr: max by (job, namespace) (outpost_cluster_modules{state="degraded"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: One or more modules have fewer hosts than desired.
          description: >-
            {{ $value }} module(s) are degraded. Either an exclusive module is down because its host died and failover
            has not happened, or a replicated module is missing replicas. Run `outpost status` to list the affected
            modules and `outpost module describe MODULE` to find the cause.
      - alert: OutpostNodeNotJoined
        expr: outpost_joined == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Node has not joined the cluster.
          description: >-
            Node {{ $labels.instance }} has not joined the cluster after 10 minutes and is not serving traffic. It may
            be unable to reach the database or its peers. Check the node logs.
      - alert: OutpostNoLeader
        expr: max by (job, namespace) (outpost_placement_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Cluster has no leader.
          description: >-
            No node has seen a leader for more than 1 minute, which usually means that the database is unreachable.
            Exclusive modules and cron jobs are paused until it is back. Run `outpost status` to see the error.
      - alert: OutpostLeaseLost
        expr: outpost_lease_held == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node has lost its lease.
          description: >-
            Node {{ $labels.instance }} has not held a valid lease for more than 1 minute and is not serving exclusive
            modules. It may be unable to reach the database or the leader, or its clock or threads may have stalled.
            Check the node logs and network connectivity.
      - alert: OutpostModuleFailed
        expr: max by (job, namespace, instance, module) (outpost_module_instance{state="failed"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Module is failing to start.
          description: >-
            Module {{ $labels.module }} has been failing to start on {{ $labels.instance }} for more than 5 minutes.
            Check the node logs or run `outpost status` to see the error from its factory.
      - alert: OutpostModuleImpaired
        # An index build is a normal part of a deployment. The other excluded kinds have their own alerts.
        expr: >-
          max by (job, namespace, module, kind) (
            outpost_module_problems{kind!~"dead-letters|backlog|store-growth|index|index-build|query|deletion"}
          ) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Module is reporting a problem.
          description: >-
            Module {{ $labels.module }} has been reporting a problem of kind {{ $labels.kind }} for more than 2 minutes
            and may be unable to save or load its state. Run `outpost status` to see the error.
      - alert: OutpostQueriesFailing
        expr: max by (job, namespace, module) (outpost_module_problems{kind="query"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Queries are failing.
          description: >-
            Queries on module {{ $labels.module }} have been failing to read or decode stored data for more than
            2 minutes. Run `outpost status` to see the error.
      - alert: OutpostIndexBuildFailing
        expr: max by (job, namespace, module) (outpost_module_problems{kind="index"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Index cannot be built.
          description: >-
            An index of module {{ $labels.module }} cannot be built, and queries on it will fail until the cause is
            fixed. Run `outpost status` to see the index and the error.
      - alert: OutpostDeletionFailing
        expr: max by (job, namespace, module) (outpost_module_problems{kind="deletion"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Prefix deletion is failing.
          description: >-
            Module {{ $labels.module }} has been failing to delete a key prefix for more than 15 minutes, so some of
            its data is still stored. Run `outpost status` to see the error.
      - alert: OutpostStoreGrowing
        expr: max by (job, namespace) (outpost_module_problems{kind="store-growth"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Store is growing without limit.
          description: >-
            Obsolete data is not being removed from the store, which will eventually slow it down or fill its disk. Run
            `outpost status` to see the cause and how to fix it.
      - alert: OutpostDeadLetters
        expr: max by (job, namespace, module, kind, target) (outpost_deliveries_dead_letters) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Module has dead letters.
          description: >-
            Module {{ $labels.module }} has dead-lettered {{ $labels.kind }} deliveries that must be retried or
            cancelled manually. Run `outpost job list --module {{ $labels.module }} --state dead-letter` to see the errors.
      - alert: OutpostDeliveryLagHigh
        expr: max by (job, namespace, module, kind, target) (outpost_deliveries_lag_seconds{kind!="cron"}) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Deliveries are falling behind.
          description: >-
            The oldest {{ $labels.kind }} delivery for module {{ $labels.module }} is more than 1 minute overdue. The
            receiver may be failing, unavailable or too slow. Run `outpost job list` to see the most recent error.
      - alert: OutpostJobFailing
        expr: max by (job, namespace, module, target) (outpost_deliveries_lag_seconds{kind="cron"}) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Scheduled job is failing.
          description: >-
            Job {{ $labels.target }} in module {{ $labels.module }} is failing. This alert will resolve after the next
            successful run. Run `outpost job list --module {{ $labels.module }}` to see the most recent error.
      - alert: OutpostModuleHighErrorRate
        expr: >-
          sum by (job, namespace, module) (
            rate(outpost_module_call_errors_total{code=~"INTERNAL|UNKNOWN|DATA_LOSS|UNAVAILABLE|DEADLINE_EXCEEDED"}[5m])
          ) / sum by (job, namespace, module) (rate(outpost_module_calls_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Module has a high error rate.
          description: >-
            {{ $value | humanizePercentage }} of calls to module {{ $labels.module }} are failing with server errors.
      - alert: OutpostModulePanics
        expr: sum by (job, namespace, module) (increase(outpost_module_panics_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Module is panicking.
          description: >-
            Module {{ $labels.module }} has panicked while handling a call in the last 15 minutes. Check the node logs
            for the panic message.
      - alert: OutpostMoveStuck
        expr: max by (job, namespace) (outpost_cluster_moves{phase="sealed"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Module move is stuck.
          description: >-
            A module move has been blocking calls for more than 1 minute. Run `outpost status` to identify the module,
            and `outpost move MODULE --abort` to keep it on its current node.
      - alert: OutpostCertificateNotRenewed
        expr: time() - outpost_certificate_renewal_timestamp_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Certificate is overdue for renewal.
          description: >-
            The {{ $labels.certificate }} certificate on {{ $labels.instance }} was due for renewal
            {{ $value | humanizeDuration }} ago and has less than a third of its lifetime remaining. Renewed
            certificates are reloaded without a restart. See docs/security.md.
      - alert: OutpostCertificateExpiringSoon
        expr: outpost_certificate_expiry_timestamp_seconds - time() < 6 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Certificate is about to expire.
          description: >-
            The {{ $labels.certificate }} certificate on {{ $labels.instance }} expires in
            {{ $value | humanizeDuration }}. Even a 24-hour certificate should have been renewed by now. Renewed
            certificates are reloaded without a restart. See docs/security.md.
      - alert: OutpostTrustFilesInvalid
        expr: outpost_trust_invalid_files > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node failed to reload certificates, keys or policies.
          description: >-
            Node {{ $labels.instance }} failed to reload updated certificate, key or policy files. It is still using the
            previous versions, but will fail to start if it is restarted. Check the node logs for the error.
      - alert: OutpostGossipAuthFailures
        expr: >-
          sum by (job, namespace, instance) (
            rate(outpost_gossip_dropped_datagrams_total{reason=~"auth_failed|unknown_key|unencrypted"}[10m])
          ) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node is receiving unauthenticated gossip.
          description: >-
            Node {{ $labels.instance }} is dropping gossip packets that are not encrypted with a known key. Another node
            may have the wrong keys, or the packets may be forged. Run `outpost node list -o wide` to compare the keys
            on each node.
