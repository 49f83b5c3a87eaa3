# Alert rules for Prometheus. Those about one queue need the scrape parameter `queue`: see docs/operating/monitoring.md.
# `without (instance, pod, node)` joins the nodes of one cluster: in Kubernetes they may differ in all three labels. Never use `by`,
# which would drop the labels that tell clusters apart.
groups:
  - name: plimsoll
    rules:
      - alert: PlimsollDown
        expr: up{job=~".*plimsoll"} == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The broker {{ $labels.instance }} does not answer"}
      - alert: PlimsollTargetsGone
        # A pod that cannot be placed has no address, and so no `up`.
        expr: >-
          group without (instance, pod, node) (last_over_time(up{job=~".*plimsoll"}[1h]))
          unless group without (instance, pod, node) (up{job=~".*plimsoll"})
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "Prometheus no longer finds any of these brokers"}
      # A refusal by a rate is no trouble of the broker. These two leave it to PlimsollRateRefusalsOverBudget.
      - alert: PlimsollPublishesRefused
        expr: rate(plimsoll_publishes_refused_total{reason!="rate_limited"}[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations: {summary: "Publishes are refused: {{ $labels.reason }}"}
      - alert: PlimsollRefusalsOverBudget
        expr: >-
          sum without (dir, reason) (rate(plimsoll_publishes_refused_total{reason!="rate_limited"}[1h]))
          / (sum without (dir, reason) (rate(plimsoll_publishes_refused_total{reason!="rate_limited"}[1h]))
          + rate(plimsoll_messages_published_total[1h])) > 0.001
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "More than 0.1% of the publishes of the last hour were refused"}
      - alert: PlimsollRateRefusalsOverBudget
        expr: >-
          sum without (dir, reason) (rate(plimsoll_publishes_refused_total{reason="rate_limited"}[2m]))
          / (sum without (dir, reason) (rate(plimsoll_publishes_refused_total[2m]))
          + rate(plimsoll_messages_published_total[2m])) > 0.001
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Rates or quotas refuse more than 0.1% of the publishes"}
      - alert: PlimsollTenantTakesLargeShare
        # Of the rates of all nodes together. Without `rates.node` it is of all that is published, once more than 20 tenants publish:
        # among fewer, one always has 5% or more.
        expr: >-
          sum without (instance, pod, node) (rate(plimsoll_tenant_cost_total[2m])) / ignoring (tenant) group_left () (
          sum without (instance, pod, node) (plimsoll_node_rate_per_second) > 0
          or (sum without (instance, pod, node) (rate(plimsoll_publish_cost_total[2m]))
          and count without (tenant) (sum without (instance, pod, node) (rate(plimsoll_tenant_cost_total[2m])) > 0) > 20)) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Tenant {{ $labels.tenant }} takes more than 5% of the whole"}
      - alert: PlimsollTenantDemoted
        # The counter shows a demotion that began and ended between two scrapes.
        expr: plimsoll_tenants_demoted > 0 or increase(plimsoll_tenant_demotions_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "A tenant was demoted for staying above its rate: the audit log names it"}
      - alert: PlimsollQuotaNearlyUsed
        # Each node of a cluster reports the same.
        expr: max without (instance, pod, node) (plimsoll_quota_used_ratio) > 0.9
        labels: {severity: warning}
        annotations: {summary: "Tenant {{ $labels.tenant }} has used more than 90% of a daily quota"}
      - alert: PlimsollDiskShort
        expr: plimsoll_disk_level > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Publishes are slowed or refused for lack of space on {{ $labels.dir }}"}
      - alert: PlimsollDiskFullSoon
        # A shorter range takes one large batch for a trend, and misses the trend of hourly batches.
        expr: >-
          plimsoll_disk_free_bytes > plimsoll_disk_hard_bytes
          and predict_linear(plimsoll_disk_free_bytes[2h], 4 * 3600) < plimsoll_disk_hard_bytes
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Publishes will be refused on {{ $labels.dir }} within 4 hours"}
      - alert: PlimsollReserveLow
        # Some of it is in use on any full disk.
        expr: plimsoll_reserve_held_bytes < plimsoll_reserve_target_bytes / 2
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "Less than half of the reserve for workers is left on {{ $labels.dir }}"}
      - alert: PlimsollMemoryShort
        expr: plimsoll_memory_level > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Publishes are slowed or refused for lack of memory"}
      - alert: PlimsollQueueUnreadable
        expr: plimsoll_queue_troubled == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Queue {{ $labels.queue }} cannot be read or written"}
      - alert: PlimsollMessagesMissing
        expr: plimsoll_queue_missing_messages != 0
        labels: {severity: critical}
        annotations: {summary: "Queue {{ $labels.queue }} has lost track of confirmed messages, and keeps its files"}
      - alert: PlimsollMessageDamaged
        expr: plimsoll_queue_damaged_messages > 0
        labels: {severity: critical}
        annotations: {summary: "Queue {{ $labels.queue }} has a damaged message, which it cannot deliver"}
      - alert: PlimsollRecordsDamaged
        # A start may repair records before the first scrape, so no increase would show them. The ranges bridge failed scrapes.
        expr: >-
          (plimsoll_records_restored_total + plimsoll_records_lost_total > 0)
          unless (plimsoll_records_restored_total + plimsoll_records_lost_total)
          == (last_over_time(plimsoll_records_restored_total[1h] offset 1d) + last_over_time(plimsoll_records_lost_total[1h] offset 1d))
        labels: {severity: warning}
        annotations: {summary: "Records in {{ $labels.dir }} were damaged within the last day"}
      - alert: PlimsollQueueWithoutConsumer
        expr: plimsoll_queue_ready > 0 and plimsoll_queue_consumers == 0 and plimsoll_queue_paused == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Nobody receives from queue {{ $labels.queue }}"}
      - alert: PlimsollQueueFallsBehind
        # On a node that takes a queue over, the age jumps from 0. That is no growth.
        expr: >-
          plimsoll_queue_oldest_ready_seconds > 900 and delta(plimsoll_queue_oldest_ready_seconds[10m]) > 0
          and min_over_time(plimsoll_queue_oldest_ready_seconds[10m]) > 0
          and plimsoll_queue_consumers > 0 and plimsoll_queue_paused == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Messages of queue {{ $labels.queue }} wait for over 15 minutes, and ever longer"}
      - alert: PlimsollMessagesDie
        # Here and below: increase() misses what a process has counted before its first scrape.
        expr: >-
          increase(plimsoll_messages_given_up_total[10m]) > 0
          or plimsoll_messages_given_up_total > 0 and time() - process_start_time_seconds < 600
        labels: {severity: warning}
        annotations: {summary: "Messages died in the last 10 minutes"}
      - alert: PlimsollSubscriptionMissesMessages
        # The count survives restarts and failovers, so it is compared with what any node reported before.
        expr: >-
          max without (instance, pod, node) (plimsoll_subscription_missed_total)
          > max without (instance, pod, node) (last_over_time(plimsoll_subscription_missed_total[1h] offset 10m))
        labels: {severity: warning}
        annotations: {summary: "Subscription {{ $labels.queue }} has missed messages of topic {{ $labels.topic }} in the last 10 minutes"}
      - alert: PlimsollManyDeadMessages
        expr: plimsoll_queue_dead > 10000
        labels: {severity: warning}
        annotations: {summary: "Queue {{ $labels.queue }} keeps more than 10,000 dead messages"}
      - alert: PlimsollAmqpPublishesLost
        expr: >-
          increase(plimsoll_amqp_lost_publishes_total[1h]) > 0
          or plimsoll_amqp_lost_publishes_total > 0 and time() - process_start_time_seconds < 3600
        labels: {severity: critical}
        annotations: {summary: "Publishes over AMQP were lost in the last hour: the log names their clients"}
      - alert: PlimsollAmqpPublishesWait
        # No counter outlasts the process in which they would be lost.
        expr: plimsoll_amqp_blocked_connections > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "Publishes over AMQP wait in memory: make room before a restart"}
      - alert: PlimsollResultsEvicted
        expr: >-
          increase(plimsoll_results_evicted_total[10m]) > 0
          or plimsoll_results_evicted_total > 0 and time() - process_start_time_seconds < 600
        labels: {severity: warning}
        annotations: {summary: "Results are deleted before their time: raise broker.results_max"}
      - alert: PlimsollCertificateExpires
        expr: plimsoll_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations: {summary: "The certificate {{ $labels.cert }} expires within 14 days"}
      # Any node may have sent it, and a restart forgets it.
      - alert: PlimsollBackupIsOld
        expr: >-
          time() - max without (instance, pod, node) (max_over_time(plimsoll_backup_last_success_timestamp_seconds[14d])) > 26 * 3600
        labels: {severity: warning}
        annotations: {summary: "The last backup is older than 26 hours"}
      # Only nodes of a cluster have these metrics. What all nodes see is one alert for the cluster.
      # A node without a majority cannot tell how the others are, so its view does not count.
      - alert: PlimsollNodeDoesNotServe
        expr: plimsoll_cluster_serving == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The node {{ $labels.instance }} takes no requests for queues: /ui/cluster on it says why"}
      - alert: PlimsollShardsWithoutOwner
        expr: >-
          max without (instance, pod, node) (plimsoll_cluster_shards_without_owner and plimsoll_cluster_serving == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Shards without an owner: {{ $value }}. Their queues cannot be reached"}
      - alert: PlimsollNodeSilent
        expr: >-
          max without (instance, pod, node) (plimsoll_cluster_nodes - plimsoll_cluster_nodes_alive and plimsoll_cluster_serving == 1) > 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "Silent nodes: {{ $value }}. `plimsoll cluster status` names them"}
      - alert: PlimsollCopyOutOfSync
        # Neither a new owner nor another trouble starts the time again. A target's label `node` renames ours to `exported_node`.
        expr: >-
          max without (instance, pod, exported_node, trouble) (
          label_replace(plimsoll_copy_in_sync, "node", "$1", "exported_node", "(.+)")) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The copy of shard {{ $labels.shard }} on node {{ $labels.node }} has been out of sync for 15 minutes"}
      # These need the metrics of `plimsoll relay --metrics-listen`.
      - alert: PlimsollOutboxLags
        expr: max without (instance, pod, node) (plimsoll_relay_lag_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "A job for queue {{ $labels.queue }} is stuck in the outbox. The relay's log says why"}
      - alert: PlimsollRelayWithoutDatabase
        expr: plimsoll_relay_database_up == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "The relay {{ $labels.instance }} cannot read its outbox. Its log says why"}
  # These alerts judge work that may happen many times a second, or once a day. `for` cannot: it starts again between two runs.
  - name: plimsoll-runs
    # The rules count samples as minutes.
    interval: 1m
    rules:
      # A job's series begins with its first run on a node, often at 1. So all that a new series has counted is an increase.
      - record: plimsoll:job_failed:increase10m
        expr: >-
          sum without (instance, pod, node) (
          plimsoll_job_failed_total unless last_over_time(plimsoll_job_failed_total[5m] offset 10m)
          or increase(plimsoll_job_failed_total[10m]))
      - record: plimsoll:job_finished:increase10m
        expr: >-
          sum without (instance, pod, node) (
          plimsoll_job_finished_total unless last_over_time(plimsoll_job_finished_total[5m] offset 10m)
          or increase(plimsoll_job_finished_total[10m]))
      - record: plimsoll:job_run_seconds_sum:increase10m
        expr: >-
          sum without (instance, pod, node) (
          plimsoll_job_run_seconds_sum unless last_over_time(plimsoll_job_run_seconds_sum[5m] offset 10m)
          or increase(plimsoll_job_run_seconds_sum[10m]))
      - record: plimsoll:job_run_seconds_count:increase10m
        expr: >-
          sum without (instance, pod, node) (
          plimsoll_job_run_seconds_count unless last_over_time(plimsoll_job_run_seconds_count[5m] offset 10m)
          or increase(plimsoll_job_run_seconds_count[10m]))
      - record: plimsoll:job_run_seconds:mean10m
        expr: plimsoll:job_run_seconds_sum:increase10m / (plimsoll:job_run_seconds_count:increase10m > 0)
      # `plimsoll:bad` is 1 if the last 10 minutes were bad, 0 if they were good, and absent if nothing ran.
      - record: plimsoll:bad
        labels: {check: failures}
        expr: plimsoll:job_failed:increase10m / (plimsoll:job_failed:increase10m + plimsoll:job_finished:increase10m > 0) > bool 0.1
      - record: plimsoll:bad
        labels: {check: run_time}
        # The usual time leaves out the last day, so that one slow daily run does not excuse the next. A new job has only that day.
        # A mean run time below a second never counts.
        expr: >-
          plimsoll:job_run_seconds:mean10m > bool clamp_min(3 * (
          avg_over_time(plimsoll:job_run_seconds:mean10m[3d] offset 25h)
          or avg_over_time(plimsoll:job_run_seconds:mean10m[1d] offset 1h)), 1)
      - record: plimsoll:bad
        labels: {check: confirms}
        # Without publishes the quantile is NaN, which `>= 0` drops.
        expr: (histogram_quantile(0.99, rate(plimsoll_publish_duration_seconds_bucket[10m])) >= 0) > bool 0.25
      # The latest run, within an hour, was bad, and no minute of the last 15 was good. One run gives 10 bad minutes, so more than 15
      # take a second run: within 3 hours, or within 3 days if more than a tenth of those were bad.
      - record: plimsoll:stays_bad
        expr: >-
          last_over_time(plimsoll:bad[1h]) == 1
          and (sum_over_time(plimsoll:bad[3h]) > 15 or sum_over_time(plimsoll:bad[3d]) > 15 and avg_over_time(plimsoll:bad[3d]) > 0.1)
          unless min_over_time(plimsoll:bad[15m]) == 0
      - alert: PlimsollJobFails
        expr: max without (check) (plimsoll:stays_bad{check="failures"})
        labels: {severity: warning}
        annotations: {summary: "More than 10% of the attempts of job {{ $labels.job_name }} fail. `plimsoll jobs` names the workers"}
      - alert: PlimsollJobSlow
        expr: max without (check) (plimsoll:stays_bad{check="run_time"})
        labels: {severity: warning}
        annotations: {summary: "Job {{ $labels.job_name }} takes more than three times as long as usual"}
      - alert: PlimsollConfirmsSlow
        expr: max without (check) (plimsoll:stays_bad{check="confirms"})
        labels: {severity: warning}
        annotations: {summary: "One in a hundred publishes takes over 250 ms"}
