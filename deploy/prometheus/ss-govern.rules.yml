# Alerts for ss-govern. The `for` durations exceed the failover time, so one failed node raises only
# its own alert. The scrape job must be named ss-govern.
groups:
  - name: ss-govern nodes
    rules:
      - alert: SsGovernNodeDown
        expr: up{job="ss-govern"} == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "In a cluster, its shards have failed over. Restart it; until then the cluster tolerates one failure fewer."

      - alert: SsGovernNodeNotReady
        expr: ssgovern_ready == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is running but not ready"
          description: "It is starting, stopping, cut off from its cluster, or slow: /healthz/ready says which."

      - alert: SsGovernWritesRefused
        expr: ssgovern_writes_refused == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} rejects writes"
          description: "Registrations there are refused until there is space. Nothing that was acknowledged is lost."

      - alert: SsGovernDiskSlow
        expr: rate(ssgovern_wal_write_seconds_sum[5m]) / rate(ssgovern_wal_write_seconds_count[5m]) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A WAL write takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Every registration waits for this disk, including those for shards that the node only replicates."

      - alert: SsGovernLogQueueLong
        expr: ssgovern_uncommitted_entries > 16384
        for: 15s
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} entries wait for the log of {{ $labels.instance }}"
          description: "The disk, the CPU or a replica is not keeping up. At 65,536 entries, registrations are rejected."

      - alert: SsGovernLoopStalled
        expr: rate(ssgovern_loop_stalled_seconds_total[5m]) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is busy or starved: its event loop is stalling"
          description: "The node or another process is saturating the CPU. Stalls do not expire sessions, but they delay every request."

      - alert: SsGovernFilesRunOut
        expr: process_open_fds{job="ss-govern"} / process_max_fds{job="ss-govern"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Each client connection uses one: raise ulimit -n."

  - name: ss-govern clients
    rules:
      - alert: SsGovernProtection
        expr: ssgovern_sessions_protected > 0
        for: 10s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is delaying the expiry of {{ $value }} sessions"
          description: "Unusually many clients stopped sending heartbeats together: check the network between them and this node."

      - alert: SsGovernPushSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(ssgovern_push_delay_seconds_bucket[5m]))) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Subscribers of {{ $labels.instance }} receive changes after {{ $value | humanizeDuration }}"
          description: "This is the 99th percentile of the push delay."

      - alert: SsGovernSubscriberBehind
        expr: ssgovern_push_applied_lag_max_seconds > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A subscriber of {{ $labels.instance }} has not applied a change for {{ $value | humanizeDuration }}"
          description: "It is routing by a stale instance list; ss-govern subscribers SERVICE names it."

      - alert: SsGovernManyExpirations
        expr: increase(ssgovern_session_expirations_total[5m]) > 20 and increase(ssgovern_session_expirations_total[5m]) > 0.2 * ssgovern_sessions
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} sessions expired on {{ $labels.instance }} within five minutes"
          description: "That is more than a fifth of the node's sessions."

      - alert: SsGovernCertificateExpires
        expr: ssgovern_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the file; the node reloads it without a restart."

  - name: ss-govern cluster
    rules:
      - alert: SsGovernShardsUnavailable
        expr: max by (job) (ssgovern_cluster_shards_unavailable) > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards have no primary"
          description: "Nothing in them can be registered. More nodes failed than there are copies, or there is no controller."

      - alert: SsGovernShardsRefuseWrites
        expr: max by (job) (ssgovern_cluster_shards_refusing_writes) > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards reject writes"
          description: "Fewer copies are in sync than min_in_sync requires. Reads still work, but nothing in them can be registered or changed: ss-govern cluster status says what to do."

      - alert: SsGovernShardsBelowCopies
        expr: max by (job) (ssgovern_cluster_shards_below_copies) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} shards have fewer copies in sync than wanted"
          description: "Fault tolerance is reduced: check ss-govern cluster status."

      - alert: SsGovernNoController
        expr: sum by (job) (ssgovern_controller) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "No node is the controller"
          description: "Without a majority of the candidates there is no failover, and writes stop when the leases expire."

      - alert: SsGovernElections
        expr: sum by (job) (increase(ssgovern_elections_won_total[15m])) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} elections within a quarter of an hour"
          description: "Candidates keep losing contact: check their network, CPUs and disks."

      - alert: SsGovernReplicaBehind
        expr: ssgovern_replication_lag_entries > 10000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.peer }} is {{ $value }} entries behind {{ $labels.instance }}"
          description: "It cannot take over until it has caught up from the log or from snapshots."

      - alert: SsGovernPeerLinkDown
        expr: ssgovern_peer_link_open == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach node {{ $labels.peer }}"
          description: "If that node is up, check the network between the two."

      - alert: SsGovernTransactionsStuck
        expr: sum by (job) (ssgovern_transactions_stuck) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} transactions are stuck"
          description: "Their rows stay locked. `ss-govern transactions list --stuck` says why."

      - alert: SsGovernTransactionIdsFilling
        expr: max by (job) (ssgovern_transactions_ids_used_ratio) >= 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The ids of sagas and messages fill over half of their limit"
          description: "New ones are rejected once it is full. Raise `transactions.ids_max`."
