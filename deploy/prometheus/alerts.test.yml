# Tests of alerts.yml: `promtool test rules alerts.test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: EverlockNoQuorum fires after half a minute, and ends
    interval: 15s
    input_series:
      - series: everlock_quorum_available{instance="a"}
        values: 1x3 0x8 1x8
      - series: everlock_quorum_available{instance="b"}
        values: 1x20
    alert_rule_test:
      - eval_time: 1m
        alertname: EverlockNoQuorum
        exp_alerts: []
      - eval_time: 2m
        alertname: EverlockNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknoquorum
              summary: a reaches no quorum of nodes
              description: >-
                This proxy can't acquire or extend locks, in a Redis Cluster those of some groups.
                everlock_node_up, everlock_node_guarded and /readyz of the admin listener show
                which nodes are missing.
      - eval_time: 4m
        alertname: EverlockNoQuorum
        exp_alerts: []

  - name: EverlockNoQuorum goes on when a server returns, and then names the pause
    interval: 15s
    input_series:
      - series: everlock_quorum_available{instance="a",job="everlock"}
        values: 0x8 1x4
      - series: everlock_node_up{instance="a",job="everlock",node="n1"}
        values: 0x3 1x9
      - series: everlock_node_guarded{instance="a",job="everlock",node="n1"}
        values: 0x3 1x4 0x4
    alert_rule_test:
      - eval_time: 45s
        alertname: EverlockNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, job: everlock}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknoquorum
              summary: a reaches no quorum of nodes
              description: >-
                This proxy can't acquire or extend locks, in a Redis Cluster those of some groups.
                everlock_node_up, everlock_node_guarded and /readyz of the admin listener show
                which nodes are missing.
      - eval_time: 1m
        alertname: EverlockNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, job: everlock}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknoquorum
              summary: "a: new locks are paused"
              description: >-
                Nodes may have forgotten held locks, so they grant no new ones until their wait ends.
                Holders on a single server can usually renew and release their locks.
                `everlock cluster status` shows the cause, the end, and what holders can do.
      - eval_time: 3m
        alertname: EverlockNoQuorum
        exp_alerts: []

  - name: nodes that are down or do not vote
    interval: 1m
    input_series:
      - series: everlock_node_up{instance="a",node="n1"}
        values: 1x30
      - series: everlock_node_up{instance="a",node="n2"}
        values: 1x30
      - series: everlock_node_up{instance="a",node="n3"}
        values: 1x30
      - series: everlock_node_up{instance="a",node="n4"}
        values: 1x30
      - series: everlock_node_up{instance="a",node="n5"}
        values: 1x5 0x25
      - series: everlock_node_guarded{instance="a",node="n1"}
        values: 0x30
      - series: everlock_node_guarded{instance="a",node="n2"}
        values: 0x30
      - series: everlock_node_guarded{instance="a",node="n3"}
        values: 0x30
      - series: everlock_node_guarded{instance="a",node="n4"}
        values: 0x10 1x20
      - series: everlock_node_guarded{instance="a",node="n5"}
        values: 0x30
      # With a single node, there is no alert.
      - series: everlock_node_up{instance="b",node="n1"}
        values: 1x30
      - series: everlock_node_guarded{instance="b",node="n1"}
        values: 0x30
    alert_rule_test:
      - eval_time: 10m
        alertname: EverlockOneFailureFromNoQuorum
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockOneFailureFromNoQuorum
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockonefailurefromnoquorum
              summary: "a: if one more node fails, locks stop working"
              description: No more nodes vote than a quorum needs.
      - eval_time: 12m
        alertname: EverlockNodeDown
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: n5}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknodedown
              summary: a can't use node n5
              description: The log of the proxy shows the reason.
      - eval_time: 20m
        alertname: EverlockNodeGuarded
        exp_alerts: []
      - eval_time: 28m
        alertname: EverlockNodeGuarded
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: n4}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknodeguarded
              summary: node n4 does not vote
              description: >-
                The node is not rebuilt, and its recovery wait is long; or it restarts repeatedly, or its
                clock jumps. `everlock cluster status` shows the reason.

  - name: look-ups that keep failing fire an alert, a single failure does not
    interval: 15s
    input_series:
      - series: everlock_node_lookups_failing{instance="a",node="n1"}
        values: 1x8
      - series: everlock_node_lookups_failing{instance="a",node="n2"}
        values: 0 0 0 0 1 0
    alert_rule_test:
      - eval_time: 1m
        alertname: EverlockLookupsFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: n1}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocklookupsfail
              summary: a can't look up the address of node n1
              description: >-
                DNS, the Sentinels or new connections fail. The node counts only for a limited time, so
                locks will stop if this concerns a majority. The log of the proxy shows the reason.

  - name: rebuilds that keep failing fire an alert, a single failure does not
    interval: 15s
    input_series:
      - series: everlock_node_rebuilds_total{instance="a",node="n1",outcome="failed"}
        values: 0+1x20
      - series: everlock_node_guarded{instance="a",node="n1"}
        values: 1x20
      - series: everlock_node_rebuilds_total{instance="a",node="n2",outcome="failed"}
        values: 0 1x19
      - series: everlock_node_guarded{instance="a",node="n2"}
        values: 0 1 0x18
    alert_rule_test:
      - eval_time: 90s
        alertname: EverlockRebuildFails
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: n1, outcome: failed}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockrebuildfails
              summary: a can't rebuild node n1
              description: The node does not vote until its recovery wait ends. Don't restart other nodes.

  - name: a clock that jumped fires an alert, a constant offset does not
    interval: 1m
    input_series:
      - series: everlock_node_clock_offset_seconds{instance="a",node="n1"}
        values: 0.5x20
      - series: everlock_node_clock_offset_seconds{instance="a",node="n2"}
        values: 0x15 3x5
    alert_rule_test:
      - eval_time: 15m
        alertname: EverlockNodeClockMoves
        exp_alerts: []
      - eval_time: 18m
        alertname: EverlockNodeClockMoves
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: n2}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknodeclockmoves
              summary: the clock of node n2 moved relative to the others
              description: The clock jumped, or runs too fast or too slow. A constant offset is harmless.

  - name: acquires fail without a quorum, not because of contention
    interval: 1m
    input_series:
      - series: everlock_lock_acquires_total{instance="a",outcome="acquired"}
        values: 0+600x30
      - series: everlock_lock_acquires_total{instance="a",outcome="contended"}
        values: 0+600x30
      - series: everlock_lock_acquires_total{instance="a",outcome="unavailable"}
        values: 0x30
      - series: everlock_lock_acquires_total{instance="b",outcome="acquired"}
        values: 0+900x30
      - series: everlock_lock_acquires_total{instance="b",outcome="unavailable"}
        values: 0+100x30
    alert_rule_test:
      - eval_time: 20m
        alertname: EverlockAcquiresFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: b}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockacquiresfail
              summary: 10% of acquires at b fail without a quorum
              description: Acquires that fail because of contention are not counted.

  - name: overload is no missing quorum, and an identity fills its room
    interval: 1m
    input_series:
      - series: everlock_lock_overloaded_total{instance="a"}
        values: 0x10 100+100x20
      - series: everlock_lock_acquires_total{instance="a",outcome="unavailable"}
        values: 0x10 100+100x20
      - series: everlock_identity_stored_bytes{instance="a"}
        values: 100x10 900x20
      - series: everlock_identity_stored_limit_bytes{instance="a"}
        values: 1000x30
    alert_rule_test:
      - eval_time: 9m
        alertname: EverlockOverloaded
        exp_alerts: []
      - eval_time: 9m
        alertname: EverlockIdentityNearlyFull
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockAcquiresFail
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockoverloaded
              summary: a is overloaded
              description: Acquires fail with status 429. Extensions and releases are served.
      - eval_time: 20m
        alertname: EverlockIdentityNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockidentitynearlyfull
              summary: an identity uses 90% of --identity-max-stored at a
              description: When the limit is reached, its acquires of new keys fail with status 429 for up to an hour.

  - name: limits, expired locks and undos
    interval: 1m
    input_series:
      - series: everlock_acquires_in_progress{instance="a"}
        values: 100x10 900x20
      - series: everlock_acquires_limit{instance="a"}
        values: 1000x30
      - series: everlock_lock_expired_before_release_total{instance="a"}
        values: 0x10 1+1x20
      - series: everlock_undo_total{instance="a",result="given_up"}
        values: 0x10 1x20
    alert_rule_test:
      - eval_time: 9m
        alertname: EverlockNearlyFull
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknearlyfull
              summary: a uses 90% of --max-waiters
              description: When the limit is reached, further acquires fail with status 429.
      - eval_time: 28m
        alertname: EverlockLocksExpireBeforeRelease
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocklocksexpirebeforerelease
              summary: clients of a release expired locks
              description: Leases are shorter than the work, or clients release locks twice.
      - eval_time: 9m
        alertname: EverlockUndosGivenUp
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockUndosGivenUp
        exp_alerts:
          - exp_labels: {severity: info, instance: a, result: given_up}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockundosgivenup
              summary: a gave up an undo or a release
              description: A node did not respond. The lock may stay on it until its lease ends.

  - name: a slow node and a stopped proxy
    interval: 1m
    input_series:
      - series: everlock_node_request_duration_seconds_bucket{instance="a",node="n1",op="acquire",le="0.05"}
        values: 0+10x30
      - series: everlock_node_request_duration_seconds_bucket{instance="a",node="n1",op="acquire",le="0.25"}
        values: 0+100x30
      - series: everlock_node_request_duration_seconds_bucket{instance="a",node="n1",op="acquire",le="+Inf"}
        values: 0+100x30
      - series: up{job="everlock",instance="a"}
        values: 1x10 0x20
      - series: up{job="other",instance="a"}
        values: 0x30
    alert_rule_test:
      - eval_time: 25m
        alertname: EverlockNodeSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: n1}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocknodeslow
              summary: node n1 responds slowly
              description: Commands that exceed --node-timeout fail.
      - eval_time: 25m
        alertname: EverlockDown
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, job: everlock}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockdown
              summary: a does not respond
              description: The process has stopped, or its admin listener can't be reached.

  - name: spans that are lost once, and continuously
    interval: 1m
    input_series:
      - series: everlock_trace_spans_total{instance="a",outcome="sent"}
        values: 0+100x40
      - series: everlock_trace_spans_total{instance="a",outcome="failed"}
        values: 0x5 100 100x35
      - series: everlock_trace_spans_total{instance="b",outcome="sent"}
        values: 0+100x40
      - series: everlock_trace_spans_total{instance="b",outcome="queue_full"}
        values: 0x5 0+10x35
      - series: everlock_trace_spans_total{instance="b",outcome="failed"}
        values: 0x40
    alert_rule_test:
      - eval_time: 4m
        alertname: EverlockTracesIncomplete
        exp_alerts: []
      - eval_time: 30m
        alertname: EverlockTracesIncomplete
        exp_alerts:
          - exp_labels: {severity: info, instance: b}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlocktracesincomplete
              summary: traces of b are incomplete
              description: Spans are lost on their way to the collector. Locks are not affected.
      - eval_time: 13m
        alertname: EverlockTracesIncomplete
        exp_alerts: []

  - name: Polar refuses a token once, fails at times, and fails always
    interval: 1m
    input_series:
      - series: everlock_polar_requests_total{instance="a",request="validate",outcome="token_refused"}
        values: 0x5 1x35
      - series: everlock_polar_requests_total{instance="a",request="look_up",outcome="answered"}
        values: 0+1x40
      - series: everlock_polar_requests_total{instance="a",request="look_up",outcome="failed"}
        values: 0+1x40
      - series: everlock_polar_requests_total{instance="b",request="look_up",outcome="answered"}
        values: 3x40
      - series: everlock_polar_requests_total{instance="b",request="look_up",outcome="failed"}
        values: 0+1x40
    alert_rule_test:
      - eval_time: 4m
        alertname: EverlockPolarRefusesToken
        exp_alerts: []
      - eval_time: 8m
        alertname: EverlockPolarRefusesToken
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, request: validate, outcome: token_refused}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockpolarrefusestoken
              summary: Polar refuses the token of a
              description: The token has expired, or lacks the scope license_keys:write or events:write.
      - eval_time: 30m
        alertname: EverlockPolarFails
        exp_alerts:
          - exp_labels: {severity: warning, instance: b}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockpolarfails
              summary: b gets no answers from Polar
              description: Clients can't create API keys. Licences stay valid for --licence-grace.

  - name: one group of a Redis Cluster has no spare node
    interval: 1m
    input_series:
      - series: everlock_node_up{instance="a",group="1",node="a"}
        values: 1x30
      - series: everlock_node_guarded{instance="a",group="1",node="a"}
        values: 0x30
      - series: everlock_node_up{instance="a",group="1",node="b"}
        values: 1x30
      - series: everlock_node_guarded{instance="a",group="1",node="b"}
        values: 0x30
      - series: everlock_node_up{instance="a",group="1",node="c"}
        values: 1x30
      - series: everlock_node_guarded{instance="a",group="1",node="c"}
        values: 0x30
      - series: everlock_node_up{instance="a",group="2",node="d"}
        values: 1x30
      - series: everlock_node_guarded{instance="a",group="2",node="d"}
        values: 0x30
      - series: everlock_node_up{instance="a",group="2",node="e"}
        values: 1x30
      - series: everlock_node_guarded{instance="a",group="2",node="e"}
        values: 0x30
      - series: everlock_node_up{instance="a",group="2",node="f"}
        values: 1x10 0x20
      - series: everlock_node_guarded{instance="a",group="2",node="f"}
        values: 0x30
    alert_rule_test:
      - eval_time: 9m
        alertname: EverlockOneFailureFromNoQuorum
        exp_alerts: []
      - eval_time: 20m
        alertname: EverlockOneFailureFromNoQuorum
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              runbook_url: docs/guides/troubleshooting.md#everlockonefailurefromnoquorum
              summary: "a: if one more node fails, locks stop working"
              description: No more nodes vote than a quorum needs.
