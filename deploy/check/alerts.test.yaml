# Unit tests for the chart's alerting rules. Run them with `promtool test rules alerts.test.yaml`.
rule_files: [../helm/outpost/files/alerts.yaml]
evaluation_interval: 30s
tests:
  - name: no alerts fire for a healthy cluster
    interval: 30s
    input_series:
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="unplaced"}', values: 0x60}
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="degraded"}', values: 1x5 0x55}
      - {series: 'outpost_joined{namespace="a",job="shop",instance="a"}', values: 0x10 1x50}
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="a"}', values: 1x60}
      - {series: 'outpost_lease_held{namespace="a",job="shop",instance="a"}', values: 1x60}
      - {series: 'outpost_module_instance{namespace="a",job="shop",instance="a",module="cart",state="serving"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="store"}', values: 1x2 0x58}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="index-build"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="query"}', values: 0x48 1x1 0x10}
      - series: 'outpost_deliveries_dead_letters{namespace="a",job="shop",instance="a",module="cart",kind="call",target="mail"}'
        values: 0x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="call",target="mail"}'
        values: 5x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="cron",target="nightly"}'
        values: 0x46 30 60 90 120 0x10
      - {series: 'outpost_module_calls_total{namespace="a",job="shop",instance="a",module="cart",from="client"}', values: 0+3000x60}
      - {series: 'outpost_module_call_errors_total{namespace="a",job="shop",instance="a",module="cart",code="INTERNAL"}', values: 0+30x60}
      - {series: 'outpost_module_call_errors_total{namespace="a",job="shop",instance="a",module="cart",code="ABORTED"}', values: 0+2000x60}
      - {series: 'outpost_module_panics_total{namespace="a",job="shop",instance="a",module="cart"}', values: 7x60}
      - {series: 'outpost_cluster_moves{namespace="a",job="shop",instance="a",phase="sealed"}', values: 0 1 0x58}
      - {series: 'outpost_certificate_expiry_timestamp_seconds{namespace="a",job="shop",instance="a",certificate="node"}', values: 86400x60}
      - {series: 'outpost_certificate_renewal_timestamp_seconds{namespace="a",job="shop",instance="a",certificate="node"}', values: 0x60}
      - {series: 'outpost_trust_invalid_files{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_gossip_dropped_datagrams_total{namespace="a",job="shop",instance="a",reason="auth_failed"}', values: 5x60}
      - {series: 'outpost_gossip_dropped_datagrams_total{namespace="a",job="shop",instance="a",reason="replayed"}', values: 0+100x60}
    alert_rule_test:
      - {eval_time: 25m, alertname: OutpostModuleUnplaced}
      - {eval_time: 25m, alertname: OutpostModuleDegraded}
      - {eval_time: 25m, alertname: OutpostNodeNotJoined}
      - {eval_time: 25m, alertname: OutpostNoLeader}
      - {eval_time: 25m, alertname: OutpostLeaseLost}
      - {eval_time: 25m, alertname: OutpostModuleFailed}
      - {eval_time: 25m, alertname: OutpostModuleImpaired}
      - {eval_time: 25m, alertname: OutpostQueriesFailing}
      - {eval_time: 25m, alertname: OutpostIndexBuildFailing}
      - {eval_time: 25m, alertname: OutpostDeletionFailing}
      - {eval_time: 25m, alertname: OutpostStoreGrowing}
      - {eval_time: 25m, alertname: OutpostDeadLetters}
      - {eval_time: 25m, alertname: OutpostDeliveryLagHigh}
      - {eval_time: 25m, alertname: OutpostJobFailing}
      - {eval_time: 25m, alertname: OutpostModuleHighErrorRate}
      - {eval_time: 25m, alertname: OutpostModulePanics}
      - {eval_time: 25m, alertname: OutpostMoveStuck}
      - {eval_time: 25m, alertname: OutpostCertificateNotRenewed}
      - {eval_time: 25m, alertname: OutpostCertificateExpiringSoon}
      - {eval_time: 25m, alertname: OutpostTrustFilesInvalid}
      - {eval_time: 25m, alertname: OutpostGossipAuthFailures}

  - name: all alerts fire for an unhealthy cluster
    interval: 30s
    input_series:
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="unplaced"}', values: 2x60}
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="degraded"}', values: 1x60}
      - {series: 'outpost_joined{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="b"}', values: 0x60}
      - {series: 'outpost_lease_held{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_module_instance{namespace="a",job="shop",instance="a",module="cart",state="failed"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="store"}', values: 3x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="index"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="index-build"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="query"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="deletion"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="backlog"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="store-growth"}', values: 4x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="dead-letters"}', values: 1x60}
      - series: 'outpost_deliveries_dead_letters{namespace="a",job="shop",instance="a",module="cart",kind="call",target="mail"}'
        values: 2x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="reminder"}'
        values: 0+30x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="cron",target="nightly"}'
        values: 0+30x60
      - {series: 'outpost_module_calls_total{namespace="a",job="shop",instance="a",module="cart",from="client"}', values: 0+3000x60}
      - {series: 'outpost_module_call_errors_total{namespace="a",job="shop",instance="a",module="cart",code="INTERNAL"}', values: 0+300x60}
      - {series: 'outpost_module_panics_total{namespace="a",job="shop",instance="a",module="cart"}', values: 0+1x60}
      - {series: 'outpost_cluster_moves{namespace="a",job="shop",instance="a",phase="sealed"}', values: 1x60}
      - {series: 'outpost_certificate_expiry_timestamp_seconds{namespace="a",job="shop",instance="a",certificate="node"}', values: 9000x60}
      - {series: 'outpost_certificate_renewal_timestamp_seconds{namespace="a",job="shop",instance="a",certificate="node"}', values: -3e3x60}
      - {series: 'outpost_trust_invalid_files{namespace="a",job="shop",instance="a"}', values: 1x60}
      - {series: 'outpost_gossip_dropped_datagrams_total{namespace="a",job="shop",instance="a",reason="auth_failed"}', values: 0+30x60}
    alert_rule_test:
      - eval_time: 25m
        alertname: OutpostModuleUnplaced
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: critical}
            exp_annotations:
              summary: One or more modules are not placed on any node.
              description: >-
                2 module(s) cannot be placed because no eligible node is available. Calls to these modules will wait and
                then fail. Run `outpost status` to list the affected modules and `outpost module describe MODULE` to
                find the cause.
      - eval_time: 25m
        alertname: OutpostModuleDegraded
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: critical}
            exp_annotations:
              summary: One or more modules have fewer hosts than desired.
              description: >-
                1 module(s) are degraded. Either an exclusive module is down because its host died and failover has not
                happened, or a replicated module is missing replicas. Run `outpost status` to list the affected modules
                and `outpost module describe MODULE` to find the cause.
      - {eval_time: 9m, alertname: OutpostNodeNotJoined}
      - eval_time: 25m
        alertname: OutpostNodeNotJoined
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: critical}
            exp_annotations:
              summary: Node has not joined the cluster.
              description: >-
                Node a has not joined the cluster after 10 minutes and is not serving traffic. It may be unable to reach
                the database or its peers. Check the node logs.
      - {eval_time: 30s, alertname: OutpostNoLeader}
      - eval_time: 25m
        alertname: OutpostNoLeader
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: critical}
            exp_annotations:
              summary: Cluster has no leader.
              description: >-
                No node has seen a leader for more than 1 minute, which usually means that the database is unreachable.
                Exclusive modules and cron jobs are paused until it is back. Run `outpost status` to see the error.
      - eval_time: 25m
        alertname: OutpostLeaseLost
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: critical}
            exp_annotations:
              summary: Node has lost its lease.
              description: >-
                Node a has not held a valid lease for more than 1 minute and is not serving exclusive modules. It may be
                unable to reach the database or the leader, or its clock or threads may have stalled. Check the node
                logs and network connectivity.
      - eval_time: 25m
        alertname: OutpostModuleFailed
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, module: cart, severity: warning}
            exp_annotations:
              summary: Module is failing to start.
              description: >-
                Module cart has been failing to start on a for more than 5 minutes. Check the node logs or run
                `outpost status` to see the error from its factory.
      - eval_time: 25m
        alertname: OutpostModuleImpaired
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, kind: store, severity: critical}
            exp_annotations:
              summary: Module is reporting a problem.
              description: >-
                Module cart has been reporting a problem of kind store for more than 2 minutes and may be unable to save
                or load its state. Run `outpost status` to see the error.
      - eval_time: 25m
        alertname: OutpostQueriesFailing
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: critical}
            exp_annotations:
              summary: Queries are failing.
              description: >-
                Queries on module cart have been failing to read or decode stored data for more than 2 minutes. Run
                `outpost status` to see the error.
      - eval_time: 25m
        alertname: OutpostIndexBuildFailing
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: critical}
            exp_annotations:
              summary: Index cannot be built.
              description: >-
                An index of module cart cannot be built, and queries on it will fail until the cause is fixed. Run
                `outpost status` to see the index and the error.
      - eval_time: 25m
        alertname: OutpostDeletionFailing
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: warning}
            exp_annotations:
              summary: Prefix deletion is failing.
              description: >-
                Module cart has been failing to delete a key prefix for more than 15 minutes, so some of its data is
                still stored. Run `outpost status` to see the error.
      - eval_time: 25m
        alertname: OutpostStoreGrowing
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: warning}
            exp_annotations:
              summary: Store is growing without limit.
              description: >-
                Obsolete data is not being removed from the store, which will eventually slow it down or fill its disk.
                Run `outpost status` to see the cause and how to fix it.
      - eval_time: 25m
        alertname: OutpostDeadLetters
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, kind: call, target: mail, severity: critical}
            exp_annotations:
              summary: Module has dead letters.
              description: >-
                Module cart has dead-lettered call deliveries that must be retried or cancelled manually. Run
                `outpost job list --module cart --state dead-letter` to see the errors.
      - eval_time: 25m
        alertname: OutpostDeliveryLagHigh
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, kind: reminder, severity: critical}
            exp_annotations:
              summary: Deliveries are falling behind.
              description: >-
                The oldest reminder delivery for module cart is more than 1 minute overdue. The receiver may be failing,
                unavailable or too slow. Run `outpost job list` to see the most recent error.
      - eval_time: 25m
        alertname: OutpostJobFailing
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, target: nightly, severity: warning}
            exp_annotations:
              summary: Scheduled job is failing.
              description: >-
                Job nightly in module cart is failing. This alert will resolve after the next successful run. Run
                `outpost job list --module cart` to see the most recent error.
      - eval_time: 25m
        alertname: OutpostModuleHighErrorRate
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: warning}
            exp_annotations:
              summary: Module has a high error rate.
              description: >-
                10% of calls to module cart are failing with server errors.
      - eval_time: 25m
        alertname: OutpostModulePanics
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: warning}
            exp_annotations:
              summary: Module is panicking.
              description: >-
                Module cart has panicked while handling a call in the last 15 minutes. Check the node logs for the panic
                message.
      - eval_time: 25m
        alertname: OutpostMoveStuck
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: warning}
            exp_annotations:
              summary: Module move is stuck.
              description: >-
                A module move has been blocking calls for more than 1 minute. Run `outpost status` to identify the
                module, and `outpost move MODULE --abort` to keep it on its current node.
      - eval_time: 25m
        alertname: OutpostCertificateNotRenewed
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, certificate: node, severity: warning}
            exp_annotations:
              summary: Certificate is overdue for renewal.
              description: >-
                The node certificate on a was due for renewal 1h 15m 0s ago and has less than a third of its lifetime
                remaining. Renewed certificates are reloaded without a restart. See docs/security.md.
      - eval_time: 25m
        alertname: OutpostCertificateExpiringSoon
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, certificate: node, severity: critical}
            exp_annotations:
              summary: Certificate is about to expire.
              description: >-
                The node certificate on a expires in 2h 5m 0s. Even a 24-hour certificate should have been renewed by
                now. Renewed certificates are reloaded without a restart. See docs/security.md.
      - eval_time: 25m
        alertname: OutpostTrustFilesInvalid
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: warning}
            exp_annotations:
              summary: Node failed to reload certificates, keys or policies.
              description: >-
                Node a failed to reload updated certificate, key or policy files. It is still using the previous
                versions, but will fail to start if it is restarted. Check the node logs for the error.
      - eval_time: 25m
        alertname: OutpostGossipAuthFailures
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: warning}
            exp_annotations:
              summary: Node is receiving unauthenticated gossip.
              description: >-
                Node a is dropping gossip packets that are not encrypted with a known key. Another node may have the
                wrong keys, or the packets may be forged. Run `outpost node list -o wide` to compare the keys on each
                node.

  - name: clusters with the same name in different namespaces alert independently
    interval: 30s
    input_series:
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="a"}', values: 1x60}
      - {series: 'outpost_placement_has_leader{namespace="b",job="shop",instance="b"}', values: 0x60}
      - {series: 'outpost_module_calls_total{namespace="a",job="shop",instance="a",module="cart",from="client"}', values: 0+30000x60}
      - {series: 'outpost_module_call_errors_total{namespace="a",job="shop",instance="a",module="cart",code="INTERNAL"}', values: 0x60}
      - {series: 'outpost_module_calls_total{namespace="b",job="shop",instance="b",module="cart",from="client"}', values: 0+300x60}
      - {series: 'outpost_module_call_errors_total{namespace="b",job="shop",instance="b",module="cart",code="INTERNAL"}', values: 0+150x60}
    alert_rule_test:
      - eval_time: 25m
        alertname: OutpostNoLeader
        exp_alerts:
          - exp_labels: {namespace: b, job: shop, severity: critical}
            exp_annotations:
              summary: Cluster has no leader.
              description: >-
                No node has seen a leader for more than 1 minute, which usually means that the database is unreachable.
                Exclusive modules and cron jobs are paused until it is back. Run `outpost status` to see the error.
      - eval_time: 25m
        alertname: OutpostModuleHighErrorRate
        exp_alerts:
          - exp_labels: {namespace: b, job: shop, module: cart, severity: warning}
            exp_annotations:
              summary: Module has a high error rate.
              description: >-
                50% of calls to module cart are failing with server errors.
