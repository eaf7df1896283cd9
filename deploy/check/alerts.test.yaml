# What each alert of the chart fires on, and what not. `promtool test rules alerts.test.yaml`
rule_files: [../helm/outpost/files/alerts.yaml]
evaluation_interval: 30s
tests:
  - name: a cluster that is well tells nothing
    interval: 30s
    input_series:
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="unplaced"}', values: 0x60}
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="degraded"}', values: 1x5 0x55}
      - {series: 'outpost_joined{namespace="a",job="shop",instance="a"}', values: 0x10 1x50}
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="a"}', values: 1x60}
      - {series: 'outpost_lease_held{namespace="a",job="shop",instance="a"}', values: 1x60}
      - {series: 'outpost_placement_voters{namespace="a",job="shop",instance="a",state="unreachable"}', values: 0x60}
      - {series: 'outpost_module_instance{namespace="a",job="shop",instance="a",module="cart",state="serving"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="store"}', values: 1x2 0x58}
      - series: 'outpost_deliveries_dead_letters{namespace="a",job="shop",instance="a",module="cart",kind="call",target="mail"}'
        values: 0x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="call",target="mail"}'
        values: 5x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="job",target="nightly"}'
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
      - {eval_time: 25m, alertname: OutpostNotJoined}
      - {eval_time: 25m, alertname: OutpostNoLeader}
      - {eval_time: 25m, alertname: OutpostLeaseLost}
      - {eval_time: 25m, alertname: OutpostVoterUnreachable}
      - {eval_time: 25m, alertname: OutpostModuleFailed}
      - {eval_time: 25m, alertname: OutpostModuleImpaired}
      - {eval_time: 25m, alertname: OutpostDeadLetters}
      - {eval_time: 25m, alertname: OutpostDeliveriesLate}
      - {eval_time: 25m, alertname: OutpostJobFailing}
      - {eval_time: 25m, alertname: OutpostModuleErrors}
      - {eval_time: 25m, alertname: OutpostPanics}
      - {eval_time: 25m, alertname: OutpostMoveStuck}
      - {eval_time: 25m, alertname: OutpostCertificateNotRenewed}
      - {eval_time: 25m, alertname: OutpostCertificateExpires}
      - {eval_time: 25m, alertname: OutpostFilesUnusable}
      - {eval_time: 25m, alertname: OutpostGossipForged}

  - name: one that is not
    interval: 30s
    input_series:
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="unplaced"}', values: 2x60}
      - {series: 'outpost_cluster_modules{namespace="a",job="shop",instance="a",state="degraded"}', values: 1x60}
      - {series: 'outpost_joined{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_placement_has_leader{namespace="a",job="shop",instance="b"}', values: 0x60}
      - {series: 'outpost_lease_held{namespace="a",job="shop",instance="a"}', values: 0x60}
      - {series: 'outpost_placement_voters{namespace="a",job="shop",instance="a",state="unreachable"}', values: 1x60}
      - {series: 'outpost_module_instance{namespace="a",job="shop",instance="a",module="cart",state="failed"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="store"}', values: 3x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="backlog"}', values: 1x60}
      - {series: 'outpost_module_problems{namespace="a",job="shop",instance="a",module="cart",kind="dead-letters"}', values: 1x60}
      - series: 'outpost_deliveries_dead_letters{namespace="a",job="shop",instance="a",module="cart",kind="call",target="mail"}'
        values: 2x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="reminder"}'
        values: 0+30x60
      - series: 'outpost_deliveries_lag_seconds{namespace="a",job="shop",instance="a",module="cart",kind="job",target="nightly"}'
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
              summary: "2 modules are nowhere: no node may host them, or none is left"
              description: Calls of them wait, and then fail. `outpost status` names them, `outpost module describe MODULE` says why.
      - eval_time: 25m
        alertname: OutpostModuleDegraded
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: critical}
            exp_annotations:
              summary: 1 modules lack hosts
              description: >-
                A module that one node hosts at a time is not served at all: its node is dead, and no other takes it. One with
                several hosts has fewer than it should. `outpost status` names them, `outpost module describe MODULE` says why.
      - {eval_time: 9m, alertname: OutpostNotJoined}
      - eval_time: 25m
        alertname: OutpostNotJoined
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: critical}
            exp_annotations:
              summary: a has not joined its cluster
              description: >-
                It serves nothing. Its log says what it waits for: nodes that it can't find, or a quorum of the voters, which
                it can't tell of before it has joined.
      - {eval_time: 30s, alertname: OutpostNoLeader}
      - eval_time: 25m
        alertname: OutpostNoLeader
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: critical}
            exp_annotations:
              summary: no node knows who leads the placement log
              description: >-
                Most voters are gone. Modules that one node hosts at a time are served no more once leases have ended, and
                nothing can be moved. Bring voters back: docs/kubernetes.md, Lose the quorum.
      - eval_time: 25m
        alertname: OutpostLeaseLost
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: critical}
            exp_annotations:
              summary: a has lost touch with the cluster, and serves no module that one node hosts at a time
              description: It can't reach the leader, or its clock or its threads stood still. Look at its log, and at the network.
      - eval_time: 25m
        alertname: OutpostVoterUnreachable
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: warning}
            exp_annotations:
              summary: 1 voters can't be reached
              description: One more may cost the quorum. `outpost cluster voters` names them.
      - eval_time: 25m
        alertname: OutpostModuleFailed
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, module: cart, severity: warning}
            exp_annotations:
              summary: module cart does not start on a
              description: Its factory fails again and again. The node's log has the error, and so has `outpost status`.
      - eval_time: 25m
        alertname: OutpostModuleImpaired
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, kind: store, severity: critical}
            exp_annotations:
              summary: "module cart has a problem: store"
              description: Its state is not saved or can't be used. `outpost status` has the error.
      - eval_time: 25m
        alertname: OutpostDeadLetters
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, kind: call, target: mail, severity: critical}
            exp_annotations:
              summary: module cart has dead letters of kind call
              description: They wait for an operator. `outpost delivery list MODULE --dead-letters` has the errors.
      - eval_time: 25m
        alertname: OutpostDeliveriesLate
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, kind: reminder, severity: critical}
            exp_annotations:
              summary: module cart has late deliveries of kind reminder
              description: The receiver fails, is missing or is too slow. `outpost delivery list` has the last error.
      - eval_time: 25m
        alertname: OutpostJobFailing
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, target: nightly, severity: warning}
            exp_annotations:
              summary: job nightly of module cart is failing
              description: This lasts until a run succeeds. `outpost delivery list MODULE` has the last error.
      - eval_time: 25m
        alertname: OutpostModuleErrors
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: warning}
            exp_annotations: {summary: "10% of the calls of module cart fail"}
      - eval_time: 25m
        alertname: OutpostPanics
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, module: cart, severity: warning}
            exp_annotations:
              summary: calls of module cart panic
              description: Each is in the node's log, with its text.
      - eval_time: 25m
        alertname: OutpostMoveStuck
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, severity: warning}
            exp_annotations:
              summary: callers have waited for a minute for a module that moves
              description: "`outpost status` names it; `outpost move MODULE --abort` leaves it where it is."
      - eval_time: 25m
        alertname: OutpostCertificateNotRenewed
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, certificate: node, severity: warning}
            exp_annotations:
              summary: the node certificate of a should have been replaced 1h 15m 0s ago
              description: >-
                Two thirds of its time are over. The new files are taken up without a restart: docs/security.md.
      - eval_time: 25m
        alertname: OutpostCertificateExpires
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, certificate: node, severity: critical}
            exp_annotations:
              summary: the node certificate of a expires in 2h 5m 0s
              description: >-
                One that is issued for a day should have been replaced by now. The new files are taken up without a restart:
                docs/security.md.
      - eval_time: 25m
        alertname: OutpostFilesUnusable
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: warning}
            exp_annotations:
              summary: a can't use changed certificates, keys or policies
              description: What was in force stays, until the node restarts and does not start. Its log says what is wrong.
      - eval_time: 25m
        alertname: OutpostGossipForged
        exp_alerts:
          - exp_labels: {namespace: a, job: shop, instance: a, severity: warning}
            exp_annotations:
              summary: a gets gossip that nobody with a key of the cluster has sealed
              description: A node has other keys (`outpost node list -o wide` shows whose), or somebody tries.

  - name: two clusters of one name in two namespaces do not hide each other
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
              summary: no node knows who leads the placement log
              description: >-
                Most voters are gone. Modules that one node hosts at a time are served no more once leases have ended, and
                nothing can be moved. Bring voters back: docs/kubernetes.md, Lose the quorum.
      - eval_time: 25m
        alertname: OutpostModuleErrors
        exp_alerts:
          - exp_labels: {namespace: b, job: shop, module: cart, severity: warning}
            exp_annotations: {summary: "50% of the calls of module cart fail"}
