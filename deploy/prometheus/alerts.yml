# Alerts for the metrics of the proxies' admin listeners. docs/reference/metrics.md describes the metrics, and
# docs/guides/troubleshooting.md what to do about each alert. Each runbook_url is a path in the repository. For
# links in notifications, put the address of your copy before it: sed 's|runbook_url: |&https://HOST/PATH/|' alerts.yml
#
# To check this file: `promtool check rules alerts.yml` and `promtool test rules alerts.test.yml`.
groups:
  - name: everlock
    rules:
      - alert: EverlockDown
        expr: up{job="everlock"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockdown
          summary: "{{ $labels.instance }} does not respond"
          description: The process has stopped, or its admin listener can't be reached.

      - alert: EverlockNoQuorum
        # The value is 1 in the pause: a majority of the nodes answers, but some wait.
        expr: >-
          (everlock_quorum_available == 0) + on (instance) group_left ()
          max by (instance) (everlock_node_guarded) * min by (instance) (
          avg by (instance, group) (everlock_node_up) > bool 0.5)
          or everlock_quorum_available == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocknoquorum
          summary: "{{ $labels.instance }}{{ if $value }}: new locks are paused{{ else }} reaches no quorum of nodes{{ end }}"
          description: >-
            {{ if $value -}}
            Nodes may have forgotten held locks, so they grant no new ones until their wait ends.
            Holders on a single server can usually renew and release their locks.
            `everlock cluster status` shows the cause, the end, and what holders can do.
            {{- else -}}
            This proxy can't acquire or extend locks, in a Redis Cluster those of some groups.
            everlock_node_up, everlock_node_guarded and /readyz of the admin listener show
            which nodes are missing.
            {{- end }}

      - alert: EverlockOneFailureFromNoQuorum
        expr: >-
          min by (instance) (
          sum by (instance, group) (everlock_node_up - everlock_node_guarded)
          <= floor(count by (instance, group) (everlock_node_up) / 2) + 1
          and on (instance, group) count by (instance, group) (everlock_node_up) > 2)
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockonefailurefromnoquorum
          summary: "{{ $labels.instance }}: if one more node fails, locks stop working"
          description: No more nodes vote than a quorum needs.

      - alert: EverlockNodeDown
        expr: everlock_node_up == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocknodedown
          summary: "{{ $labels.instance }} can't use node {{ $labels.node }}"
          description: The log of the proxy shows the reason.

      - alert: EverlockLookupsFail
        expr: everlock_node_lookups_failing == 1
        for: 15s
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocklookupsfail
          summary: "{{ $labels.instance }} can't look up the address of node {{ $labels.node }}"
          description: >-
            DNS, the Sentinels or new connections fail. The node counts only for a limited time, so
            locks will stop if this concerns a majority. The log of the proxy shows the reason.

      - alert: EverlockNodeGuarded
        expr: everlock_node_guarded == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocknodeguarded
          summary: "node {{ $labels.node }} does not vote"
          description: >-
            The node is not rebuilt, and its recovery wait is long; or it restarts repeatedly, or its
            clock jumps. `everlock cluster status` shows the reason.

      - alert: EverlockRebuildFails
        expr: >-
          increase(everlock_node_rebuilds_total{outcome="failed"}[2m]) > 0
          and ignoring (outcome) everlock_node_guarded == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockrebuildfails
          summary: "{{ $labels.instance }} can't rebuild node {{ $labels.node }}"
          description: The node does not vote until its recovery wait ends. Don't restart other nodes.

      - alert: EverlockClocksDisagree
        expr: everlock_clocks_disagree == 1
        labels:
          severity: critical
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockclocksdisagree
          summary: "{{ $labels.instance }}: the clocks of too many nodes jumped"
          description: No lock can be acquired until ten seconds and the recovery wait have passed.

      - alert: EverlockNodeClockMoves
        expr: >-
          abs(everlock_node_clock_offset_seconds - everlock_node_clock_offset_seconds offset 10m)
          > 0.02
        for: 1m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocknodeclockmoves
          summary: "the clock of node {{ $labels.node }} moved relative to the others"
          description: The clock jumped, or runs too fast or too slow. A constant offset is harmless.

      - alert: EverlockAcquiresFail
        expr: >-
          sum by (instance) (rate(everlock_lock_acquires_total{outcome="unavailable"}[5m]))
          / sum by (instance) (rate(everlock_lock_acquires_total[5m])) > 0.01
          unless on (instance) rate(everlock_lock_overloaded_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockacquiresfail
          summary: "{{ $value | humanizePercentage }} of acquires at {{ $labels.instance }} fail without a quorum"
          description: Acquires that fail because of contention are not counted.

      - alert: EverlockLocksExpireBeforeRelease
        expr: rate(everlock_lock_expired_before_release_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocklocksexpirebeforerelease
          summary: "clients of {{ $labels.instance }} release expired locks"
          description: Leases are shorter than the work, or clients release locks twice.

      - alert: EverlockUndosGivenUp
        expr: increase(everlock_undo_total{result="given_up"}[1h]) > 0
        labels:
          severity: info
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockundosgivenup
          summary: "{{ $labels.instance }} gave up an undo or a release"
          description: A node did not respond. The lock may stay on it until its lease ends.

      - alert: EverlockNearlyFull
        expr: everlock_acquires_in_progress / everlock_acquires_limit > 0.8
        for: 2m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocknearlyfull
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of --max-waiters"
          description: When the limit is reached, further acquires fail with status 429.

      - alert: EverlockOverloaded
        expr: rate(everlock_lock_overloaded_total[2m]) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockoverloaded
          summary: "{{ $labels.instance }} is overloaded"
          description: Acquires fail with status 429. Extensions and releases are served.

      - alert: EverlockIdentityNearlyFull
        expr: everlock_identity_stored_bytes / (everlock_identity_stored_limit_bytes > 0) > 0.8
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockidentitynearlyfull
          summary: "an identity uses {{ $value | humanizePercentage }} of --identity-max-stored at {{ $labels.instance }}"
          description: When the limit is reached, its acquires of new keys fail with status 429 for up to an hour.

      - alert: EverlockNodeSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, node, le)
          (rate(everlock_node_request_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocknodeslow
          summary: "node {{ $labels.node }} responds slowly"
          description: Commands that exceed --node-timeout fail.

      - alert: EverlockErrors
        expr: >-
          sum by (instance)
          (rate(http_server_request_duration_seconds_count{http_response_status_code="500"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockerrors
          summary: "{{ $labels.instance }} returns status 500"
          description: This is a bug. The log has the details.

      - alert: EverlockTracesIncomplete
        expr: sum by (instance) (increase(everlock_trace_spans_total{outcome!="sent"}[5m])) > 0
        for: 10m
        labels:
          severity: info
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlocktracesincomplete
          summary: "traces of {{ $labels.instance }} are incomplete"
          description: Spans are lost on their way to the collector. Locks are not affected.

      - alert: EverlockPolarRefusesToken
        expr: increase(everlock_polar_requests_total{outcome="token_refused"}[1h]) > 0
        labels:
          severity: critical
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockpolarrefusestoken
          summary: "Polar refuses the token of {{ $labels.instance }}"
          description: The token has expired, or lacks the scope license_keys:write or events:write.

      - alert: EverlockPolarFails
        expr: >-
          sum by (instance) (increase(everlock_polar_requests_total{outcome=~"failed|throttled"}[5m])) > 0
          unless sum by (instance) (increase(everlock_polar_requests_total{outcome="answered"}[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook_url: docs/guides/troubleshooting.md#everlockpolarfails
          summary: "{{ $labels.instance }} gets no answers from Polar"
          description: Clients can't create API keys. Licences stay valid for --licence-grace.
