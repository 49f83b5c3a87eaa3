# For `promtool test rules`, through test_alerts.py. Each alert is quiet first, and then fires for the right series only.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="plimsoll",instance="a"}', values: '1x10 0x30'}
      - {series: 'up{job="other",instance="b"}', values: '0x40'}
    alert_rule_test:
      - {alertname: PlimsollDown, eval_time: 11m, exp_alerts: []}
      - alertname: PlimsollDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: plimsoll, instance: a}
            exp_annotations: {summary: "The broker a does not answer"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_publishes_refused_total{dir="/d",reason="disk"}', values: '0x10 5+5x30'}
      - {series: 'plimsoll_publishes_refused_total{reason="queue_full"}', values: '0x16 1x24'}
    alert_rule_test:
      - {alertname: PlimsollPublishesRefused, eval_time: 12m, exp_alerts: []}
      - alertname: PlimsollPublishesRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, dir: /d, reason: disk}
            exp_annotations: {summary: "Publishes are refused: disk"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_publishes_refused_total{instance="a",reason="disk"}', values: '0+1x20 100+100x20'}
      - {series: 'plimsoll_messages_published_total{instance="a"}', values: '0+5000x41'}
    alert_rule_test:
      - {alertname: PlimsollRefusalsOverBudget, eval_time: 20m, exp_alerts: []}
      - alertname: PlimsollRefusalsOverBudget
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "More than 0.1% of the publishes of the last hour were refused"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_disk_level{dir="/d"}', values: '0x10 1x30'}
    alert_rule_test:
      - {alertname: PlimsollDiskShort, eval_time: 14m, exp_alerts: []}
      - alertname: PlimsollDiskShort
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, dir: /d}
            exp_annotations: {summary: "Publishes are slowed or refused for lack of space on /d"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_disk_free_bytes{dir="/d"}', values: '1000-10x60'}
      - {series: 'plimsoll_disk_hard_bytes{dir="/d"}', values: '100x60'}
      - {series: 'plimsoll_disk_free_bytes{dir="/slow"}', values: '1000-1x60'}
      - {series: 'plimsoll_disk_hard_bytes{dir="/slow"}', values: '100x60'}
    alert_rule_test:
      - {alertname: PlimsollDiskFullSoon, eval_time: 5m, exp_alerts: []}
      - alertname: PlimsollDiskFullSoon
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, dir: /d}
            exp_annotations: {summary: "Publishes will be refused on /d within 4 hours"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_reserve_held_bytes{dir="/d"}', values: '60x10 40x30'}
      - {series: 'plimsoll_reserve_target_bytes{dir="/d"}', values: '100x40'}
      - {series: 'plimsoll_reserve_held_bytes{dir="/none"}', values: '0x40'}
      - {series: 'plimsoll_reserve_target_bytes{dir="/none"}', values: '0x40'}
    alert_rule_test:
      - {alertname: PlimsollReserveLow, eval_time: 12m, exp_alerts: []}
      - alertname: PlimsollReserveLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, dir: /d}
            exp_annotations: {summary: "Less than half of the reserve for workers is left on /d"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_memory_level', values: '0x10 2x30'}
    alert_rule_test:
      - {alertname: PlimsollMemoryShort, eval_time: 14m, exp_alerts: []}
      - alertname: PlimsollMemoryShort
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Publishes are slowed or refused for lack of memory"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_troubled{queue="jobs"}', values: '_x10 1x30'}
    alert_rule_test:
      - {alertname: PlimsollQueueUnreadable, eval_time: 9m, exp_alerts: []}
      - alertname: PlimsollQueueUnreadable
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, queue: jobs}
            exp_annotations: {summary: "Queue jobs cannot be read or written"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_missing_messages{queue="jobs"}', values: '_x10 256x30'}
    alert_rule_test:
      - {alertname: PlimsollMessagesMissing, eval_time: 9m, exp_alerts: []}
      - alertname: PlimsollMessagesMissing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, queue: jobs}
            exp_annotations: {summary: "Queue jobs has lost track of confirmed messages, and keeps its files"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_damaged_messages{queue="jobs"}', values: '_x10 1x30'}
      - {series: 'plimsoll_records_restored_total{dir="/data"}', values: '0x1500'}
      - {series: 'plimsoll_records_lost_total{dir="/data"}', values: '1x1500'}
    alert_rule_test:
      - {alertname: PlimsollMessageDamaged, eval_time: 9m, exp_alerts: []}
      - alertname: PlimsollMessageDamaged
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, queue: jobs}
            exp_annotations: {summary: "Queue jobs has a damaged message, which it cannot deliver"}
      - alertname: PlimsollRecordsDamaged
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, dir: /data}
            exp_annotations: {summary: "Records in /data were damaged within the last day"}
      - {alertname: PlimsollRecordsDamaged, eval_time: 1450m, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_dead{queue="jobs"}', values: '10000x10 10001x30'}
    alert_rule_test:
      - {alertname: PlimsollManyDeadMessages, eval_time: 9m, exp_alerts: []}
      - alertname: PlimsollManyDeadMessages
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, queue: jobs}
            exp_annotations: {summary: "Queue jobs keeps more than 10,000 dead messages"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_ready{queue="jobs"}', values: '7x40'}
      - {series: 'plimsoll_queue_consumers{queue="jobs"}', values: '1x10 0x30'}
      - {series: 'plimsoll_queue_paused{queue="jobs"}', values: '0x40'}
      - {series: 'plimsoll_queue_ready{queue="paused"}', values: '7x40'}
      - {series: 'plimsoll_queue_consumers{queue="paused"}', values: '0x40'}
      - {series: 'plimsoll_queue_paused{queue="paused"}', values: '1x40'}
    alert_rule_test:
      - {alertname: PlimsollQueueWithoutConsumer, eval_time: 19m, exp_alerts: []}
      - alertname: PlimsollQueueWithoutConsumer
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, queue: jobs}
            exp_annotations: {summary: "Nobody receives from queue jobs"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_oldest_ready_seconds{queue="jobs"}', values: '0+50x40'}
      - {series: 'plimsoll_queue_consumers{queue="jobs"}', values: '1x40'}
      - {series: 'plimsoll_queue_paused{queue="jobs"}', values: '0x40'}
      - {series: 'plimsoll_queue_oldest_ready_seconds{queue="draining"}', values: '9000-50x40'}
      - {series: 'plimsoll_queue_consumers{queue="draining"}', values: '1x40'}
      - {series: 'plimsoll_queue_paused{queue="draining"}', values: '0x40'}
    alert_rule_test:
      - {alertname: PlimsollQueueFallsBehind, eval_time: 20m, exp_alerts: []}
      - alertname: PlimsollQueueFallsBehind
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, queue: jobs}
            exp_annotations: {summary: "Messages of queue jobs wait for over 15 minutes, and ever longer"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_messages_dead_total', values: '0+50x40'}
      - {series: 'plimsoll_messages_given_up_total', values: '0x10 1x30'}
      - {series: 'plimsoll_amqp_lost_publishes_total', values: '0x10 1x30'}
      - {series: 'plimsoll_amqp_blocked_connections', values: '0x8 1x30'}
    alert_rule_test:
      - {alertname: PlimsollMessagesDie, eval_time: 10m, exp_alerts: []}
      - {alertname: PlimsollAmqpPublishesLost, eval_time: 10m, exp_alerts: []}
      - {alertname: PlimsollAmqpPublishesWait, eval_time: 10m, exp_alerts: []}
      - alertname: PlimsollMessagesDie
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Messages died in the last 10 minutes"}
      - alertname: PlimsollAmqpPublishesLost
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "Publishes over AMQP were lost in the last hour: the log names their clients"}
      - alertname: PlimsollAmqpPublishesWait
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Publishes over AMQP wait in memory: make room before a restart"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_publish_duration_seconds_bucket{le="0.25"}', values: '0+100x20 2090+90x19'}
      - {series: 'plimsoll_publish_duration_seconds_bucket{le="1"}', values: '0+100x40'}
      - {series: 'plimsoll_publish_duration_seconds_bucket{le="+Inf"}', values: '0+100x40'}
    alert_rule_test:
      - {alertname: PlimsollConfirmsSlow, eval_time: 25m, exp_alerts: []}
      - alertname: PlimsollConfirmsSlow
        eval_time: 38m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "One in a hundred publishes takes over 250 ms"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_results_evicted_total', values: '0x10 9x30'}
    alert_rule_test:
      - {alertname: PlimsollResultsEvicted, eval_time: 10m, exp_alerts: []}
      - alertname: PlimsollResultsEvicted
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Results are deleted before their time: raise broker.results_max"}
  # Another node takes the subscription over, and later it misses more.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_subscription_missed_total{instance="a",queue="chart",topic="orders"}', values: '4x14 stale'}
      - {series: 'plimsoll_subscription_missed_total{instance="b",queue="chart",topic="orders"}', values: '_x15 4x4 9x20'}
    alert_rule_test:
      - {alertname: PlimsollSubscriptionMissesMessages, eval_time: 18m, exp_alerts: []}
      - alertname: PlimsollSubscriptionMissesMessages
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, queue: chart, topic: orders}
            exp_annotations: {summary: "Subscription chart has missed messages of topic orders in the last 10 minutes"}
      - {alertname: PlimsollSubscriptionMissesMessages, eval_time: 31m, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_tls_certificate_expiry_timestamp_seconds{cert="a.pem"}', values: '1210500x40'}
    alert_rule_test:
      - {alertname: PlimsollCertificateExpires, eval_time: 10m, exp_alerts: []}
      - alertname: PlimsollCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, cert: a.pem}
            exp_annotations: {summary: "The certificate a.pem expires within 14 days"}
  # Rates refuse 1% on a, 0.02% on b, and much for 5 minutes on c. On d a queue is full. Rates set off only their own alert.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_publishes_refused_total{instance="a",reason="rate_limited"}', values: '0x10 50+50x29'}
      - {series: 'plimsoll_messages_published_total{instance="a"}', values: '0+5000x40'}
      - {series: 'plimsoll_publishes_refused_total{instance="b",reason="rate_limited"}', values: '0+1x40'}
      - {series: 'plimsoll_messages_published_total{instance="b"}', values: '0+5000x40'}
      - {series: 'plimsoll_publishes_refused_total{instance="c",reason="rate_limited"}', values: '0x10 900+900x4 4500x24'}
      - {series: 'plimsoll_messages_published_total{instance="c"}', values: '0+5000x40'}
      - {series: 'plimsoll_publishes_refused_total{instance="d",reason="rate_limited"}', values: '0x40'}
      - {series: 'plimsoll_publishes_refused_total{instance="d",reason="queue_full"}', values: '0+50x40'}
      - {series: 'plimsoll_messages_published_total{instance="d"}', values: '0+5000x40'}
    alert_rule_test:
      - {alertname: PlimsollRateRefusalsOverBudget, eval_time: 20m, exp_alerts: []}
      - alertname: PlimsollRateRefusalsOverBudget
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "Rates or quotas refuse more than 0.1% of the publishes"}
      - alertname: PlimsollPublishesRefused
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: critical, instance: d, reason: queue_full}
            exp_annotations: {summary: "Publishes are refused: queue_full"}
      - alertname: PlimsollRefusalsOverBudget
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, instance: d}
            exp_annotations: {summary: "More than 0.1% of the publishes of the last hour were refused"}
  - interval: 1m
    input_series:
      # The large tenant has 3% of the cluster's rate on each node. The small one has 8% of one node's.
      - {series: 'plimsoll_node_rate_per_second{job="limited",instance="a"}', values: '1000x40'}
      - {series: 'plimsoll_node_rate_per_second{job="limited",instance="b"}', values: '1000x40'}
      - {series: 'plimsoll_tenant_cost_total{job="limited",instance="a",tenant="large"}', values: '0x10 3600+3600x29'}
      - {series: 'plimsoll_tenant_cost_total{job="limited",instance="b",tenant="large"}', values: '0x10 3600+3600x29'}
      - {series: 'plimsoll_tenant_cost_total{job="limited",instance="a",tenant="small"}', values: '0+4800x40'}
      - {series: 'plimsoll_node_rate_per_second{job="few",instance="d"}', values: '0x40'}
      - {series: 'plimsoll_publish_cost_total{job="few",instance="d"}', values: '0+3600x40'}
      - {series: 'plimsoll_tenant_cost_total{job="few",instance="d",tenant="large"}', values: '0+3600x40'}
      - {series: 'plimsoll_node_rate_per_second{job="many",instance="c"}', values: '0x40'}
      - {series: 'plimsoll_publish_cost_total{job="many",instance="c"}', values: '0+1800x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="large"}', values: '0x10 600+600x29'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="1"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="2"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="3"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="4"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="5"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="6"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="7"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="8"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="9"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="10"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="11"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="12"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="13"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="14"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="15"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="16"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="17"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="18"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="19"}', values: '0+60x40'}
      - {series: 'plimsoll_tenant_cost_total{job="many",instance="c",tenant="20"}', values: '0+60x40'}
    alert_rule_test:
      - {alertname: PlimsollTenantTakesLargeShare, eval_time: 15m, exp_alerts: []}
      - alertname: PlimsollTenantTakesLargeShare
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, job: limited, tenant: large}
            exp_annotations: {summary: "Tenant large takes more than 5% of the whole"}
          - exp_labels: {severity: warning, job: many, tenant: large}
            exp_annotations: {summary: "Tenant large takes more than 5% of the whole"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_tenants_demoted{instance="long"}', values: '0x10 1x29'}
      - {series: 'plimsoll_tenant_demotions_total{instance="long"}', values: '0x10 1x29'}
      - {series: 'plimsoll_tenants_demoted{instance="brief"}', values: '0x40'}
      - {series: 'plimsoll_tenant_demotions_total{instance="brief"}', values: '3x10 4x29'}
    alert_rule_test:
      - {alertname: PlimsollTenantDemoted, eval_time: 10m, exp_alerts: []}
      - alertname: PlimsollTenantDemoted
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, instance: long}
            exp_annotations: {summary: "A tenant was demoted for staying above its rate: the audit log names it"}
          - exp_labels: {severity: warning, instance: brief}
            exp_annotations: {summary: "A tenant was demoted for staying above its rate: the audit log names it"}
      - alertname: PlimsollTenantDemoted
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: long}
            exp_annotations: {summary: "A tenant was demoted for staying above its rate: the audit log names it"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_quota_used_ratio{instance="a",tenant="shop",tier="free"}', values: '0.9x10 0.91x29'}
      - {series: 'plimsoll_quota_used_ratio{instance="b",tenant="shop",tier="free"}', values: '0.9x10 0.91x29'}
      - {series: 'plimsoll_quota_used_ratio{tenant="blog",tier="free"}', values: '0.5x40'}
    alert_rule_test:
      - {alertname: PlimsollQuotaNearlyUsed, eval_time: 10m, exp_alerts: []}
      - alertname: PlimsollQuotaNearlyUsed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, tenant: shop, tier: free}
            exp_annotations: {summary: "Tenant shop has used more than 90% of a daily quota"}
  # Node c is cut off: for a moment at 5 minutes, and from 11 on. It sees no owner and nobody else, while a and b go on.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_cluster_serving{job="p",instance="a"}', values: '1x40'}
      - {series: 'plimsoll_cluster_serving{job="p",instance="b"}', values: '1x40'}
      - {series: 'plimsoll_cluster_serving{job="p",instance="c"}', values: '1x4 0 1x4 0x29'}
      - {series: 'plimsoll_cluster_nodes{job="p",instance="a"}', values: '3x40'}
      - {series: 'plimsoll_cluster_nodes{job="p",instance="b"}', values: '3x40'}
      - {series: 'plimsoll_cluster_nodes{job="p",instance="c"}', values: '3x40'}
      - {series: 'plimsoll_cluster_nodes_alive{job="p",instance="a"}', values: '3x4 2 3x4 2x29'}
      - {series: 'plimsoll_cluster_nodes_alive{job="p",instance="b"}', values: '3x4 2 3x4 2x29'}
      - {series: 'plimsoll_cluster_nodes_alive{job="p",instance="c"}', values: '3x4 1 3x4 1x29'}
      - {series: 'plimsoll_cluster_shards_without_owner{job="p",instance="a"}', values: '0x40'}
      - {series: 'plimsoll_cluster_shards_without_owner{job="p",instance="c"}', values: '0x4 8 0x4 8x29'}
    alert_rule_test:
      - {alertname: PlimsollNodeDoesNotServe, eval_time: 5m, exp_alerts: []}
      - alertname: PlimsollNodeDoesNotServe
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: p, instance: c}
            exp_annotations: {summary: "The node c takes no requests for queues: /ui/cluster on it says why"}
      - {alertname: PlimsollNodeSilent, eval_time: 12m, exp_alerts: []}
      - alertname: PlimsollNodeSilent
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: p}
            exp_annotations: {summary: "Silent nodes: 1. `plimsoll cluster status` names them"}
      - {alertname: PlimsollShardsWithoutOwner, eval_time: 20m, exp_alerts: []}
  # An election at 5 minutes, and two shards that are lost from 11 on. Another cluster is fine.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_cluster_serving{cluster="x",instance="a"}', values: '1x40'}
      - {series: 'plimsoll_cluster_serving{cluster="x",instance="b"}', values: '1x40'}
      - {series: 'plimsoll_cluster_serving{cluster="y",instance="c"}', values: '1x40'}
      - {series: 'plimsoll_cluster_shards_without_owner{cluster="x",instance="a"}', values: '0x4 3 0x4 2x29'}
      - {series: 'plimsoll_cluster_shards_without_owner{cluster="x",instance="b"}', values: '0x4 3 0x4 2x29'}
      - {series: 'plimsoll_cluster_shards_without_owner{cluster="y",instance="c"}', values: '0x40'}
    alert_rule_test:
      - {alertname: PlimsollShardsWithoutOwner, eval_time: 5m, exp_alerts: []}
      - alertname: PlimsollShardsWithoutOwner
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: x}
            exp_annotations: {summary: "Shards without an owner: 2. Their queues cannot be reached"}
  # The copy on node 3 stays out of sync, through another trouble and another owner. That on node 2 catches up.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_copy_in_sync{instance="a",shard="0",node="3",trouble="none"}', values: '1x4 stale'}
      - {series: 'plimsoll_copy_in_sync{instance="a",shard="0",node="3",trouble="silent"}', values: '_x5 0x6 stale'}
      - {series: 'plimsoll_copy_in_sync{instance="b",shard="0",node="3",trouble="behind"}', values: '_x12 0x28'}
      - {series: 'plimsoll_copy_in_sync{instance="b",shard="1",node="2",trouble="none"}', values: '0x12 1x27'}
    alert_rule_test:
      - {alertname: PlimsollCopyOutOfSync, eval_time: 19m, exp_alerts: []}
      - alertname: PlimsollCopyOutOfSync
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, shard: "0", node: "3"}
            exp_annotations: {summary: "The copy of shard 0 on node 3 has been out of sync for 15 minutes"}
  # Node b takes over an old backlog that shrinks, and an unread queue. The zeros of the other node set off nothing.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_queue_oldest_ready_seconds{instance="b",queue="draining"}', values: '0x10 9000-50x29'}
      - {series: 'plimsoll_queue_consumers{instance="b",queue="draining"}', values: '0x10 1x29'}
      - {series: 'plimsoll_queue_paused{instance="b",queue="draining"}', values: '0x40'}
      - {series: 'plimsoll_queue_ready{instance="a",queue="unread"}', values: '7x10 0x29'}
      - {series: 'plimsoll_queue_ready{instance="b",queue="unread"}', values: '0x10 7x29'}
      - {series: 'plimsoll_queue_consumers{instance="a",queue="unread"}', values: '0x40'}
      - {series: 'plimsoll_queue_consumers{instance="b",queue="unread"}', values: '0x40'}
      - {series: 'plimsoll_queue_paused{instance="a",queue="unread"}', values: '0x40'}
      - {series: 'plimsoll_queue_paused{instance="b",queue="unread"}', values: '0x40'}
    alert_rule_test:
      - {alertname: PlimsollQueueFallsBehind, eval_time: 17m, exp_alerts: []}
      - alertname: PlimsollQueueWithoutConsumer
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, queue: unread}
            exp_annotations: {summary: "Nobody receives from queue unread"}
  # Node a has sent the newest backup, and was restarted.
  - interval: 1h
    input_series:
      - {series: 'plimsoll_backup_last_success_timestamp_seconds{instance="a"}', values: '_ 3600 stale'}
      - {series: 'plimsoll_backup_last_success_timestamp_seconds{instance="b"}', values: '1x30'}
    alert_rule_test:
      - {alertname: PlimsollBackupIsOld, eval_time: 26h30m, exp_alerts: []}
      - alertname: PlimsollBackupIsOld
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The last backup is older than 26 hours"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_job_finished_total{instance="a",queue="q",job_name="mail"}', values: '0+60x60'}
      - {series: 'plimsoll_job_failed_total{instance="a",queue="q",job_name="mail"}', values: '0x20 20+20x40'}
      - {series: 'plimsoll_job_finished_total{instance="a",queue="q",job_name="calm"}', values: '0+60x60'}
      - {series: 'plimsoll_job_failed_total{instance="a",queue="q",job_name="calm"}', values: '0+1x60'}
    alert_rule_test:
      - {alertname: PlimsollJobFails, eval_time: 30m, exp_alerts: []}
      - alertname: PlimsollJobFails
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, queue: q, job_name: mail}
            exp_annotations: {summary: "More than 10% of the attempts of job mail fail. `plimsoll jobs` names the workers"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_job_run_seconds_count{instance="a",queue="q",job_name="mail"}', values: '0+10x150'}
      - {series: 'plimsoll_job_run_seconds_sum{instance="a",queue="q",job_name="mail"}', values: '0+10x100 1100+100x50'}
      - {series: 'plimsoll_job_run_seconds_count{instance="a",queue="q",job_name="long"}', values: '0+10x150'}
      - {series: 'plimsoll_job_run_seconds_sum{instance="a",queue="q",job_name="long"}', values: '0+600x150'}
    alert_rule_test:
      - {alertname: PlimsollJobSlow, eval_time: 110m, exp_alerts: []}
      - alertname: PlimsollJobSlow
        eval_time: 130m
        exp_alerts:
          - exp_labels: {severity: warning, queue: q, job_name: mail}
            exp_annotations: {summary: "Job mail takes more than three times as long as usual"}
  - interval: 1m
    input_series:
      - {series: 'plimsoll_relay_lag_seconds{instance="a",queue="stuck"}', values: '0+60x10'}
      - {series: 'plimsoll_relay_lag_seconds{instance="b",queue="stuck"}', values: '0+60x10'}
      - {series: 'plimsoll_relay_lag_seconds{instance="a",queue="busy"}', values: '2x10'}
      - {series: 'plimsoll_relay_database_up{instance="a"}', values: '1x10'}
      - {series: 'plimsoll_relay_database_up{instance="c"}', values: '1 0x9'}
    alert_rule_test:
      - {alertname: PlimsollOutboxLags, eval_time: 2m, exp_alerts: []}
      - alertname: PlimsollOutboxLags
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, queue: stuck}
            exp_annotations: {summary: "A job for queue stuck is stuck in the outbox. The relay's log says why"}
      - {alertname: PlimsollRelayWithoutDatabase, eval_time: 2m, exp_alerts: []}
      - alertname: PlimsollRelayWithoutDatabase
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, instance: c}
            exp_annotations: {summary: "The relay c cannot read its outbox. Its log says why"}
  # A job fails at 60 and 90 minutes, and succeeds at 120. Another fails once, with two retries, and does not run again.
  # An hourly job fails at 30 and 90, each time on a node that has not seen it before, and then does not run again.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_job_finished_total{instance="a",job_name="half"}', values: '1x29 2x89 3x60'}
      - {series: 'plimsoll_job_failed_total{instance="a",job_name="half"}', values: '0x59 1x29 2x90'}
      - {series: 'plimsoll_job_finished_total{instance="a",job_name="stray"}', values: '1x180'}
      - {series: 'plimsoll_job_failed_total{instance="a",job_name="stray"}', values: '0x59 1 2 2 3x117'}
      - {series: 'plimsoll_job_finished_total{instance="a",job_name="moves"}', values: '_x30 0x20 stale'}
      - {series: 'plimsoll_job_failed_total{instance="a",job_name="moves"}', values: '_x30 1x20 stale'}
      - {series: 'plimsoll_job_finished_total{instance="b",job_name="moves"}', values: '_x90 0x90'}
      - {series: 'plimsoll_job_failed_total{instance="b",job_name="moves"}', values: '_x90 1x90'}
    alert_rule_test:
      - {alertname: PlimsollJobFails, eval_time: 85m, exp_alerts: []}
      - alertname: PlimsollJobFails
        eval_time: 118m
        exp_alerts:
          - exp_labels: {severity: warning, job_name: half}
            exp_annotations: {summary: "More than 10% of the attempts of job half fail. `plimsoll jobs` names the workers"}
          - exp_labels: {severity: warning, job_name: moves}
            exp_annotations: {summary: "More than 10% of the attempts of job moves fail. `plimsoll jobs` names the workers"}
      - alertname: PlimsollJobFails
        eval_time: 122m
        exp_alerts:
          - exp_labels: {severity: warning, job_name: moves}
            exp_annotations: {summary: "More than 10% of the attempts of job moves fail. `plimsoll jobs` names the workers"}
      - {alertname: PlimsollJobFails, eval_time: 165m, exp_alerts: []}
  # A busy job fails from 21 to 40 minutes, and for a moment at 80. Another has failed long ago, and a scrape fails at 60.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_job_finished_total{instance="a",job_name="busy"}', values: '0+10x100'}
      - {series: 'plimsoll_job_failed_total{instance="a",job_name="busy"}', values: '0x20 20+20x19 400x38 450x20'}
      - {series: 'plimsoll_job_finished_total{instance="a",job_name="old"}', values: '1x59 stale 1x39'}
      - {series: 'plimsoll_job_failed_total{instance="a",job_name="old"}', values: '9x59 stale 9x39'}
    alert_rule_test:
      - alertname: PlimsollJobFails
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job_name: busy}
            exp_annotations: {summary: "More than 10% of the attempts of job busy fail. `plimsoll jobs` names the workers"}
      - {alertname: PlimsollJobFails, eval_time: 52m, exp_alerts: []}
      - {alertname: PlimsollJobFails, eval_time: 71m, exp_alerts: []}
      - {alertname: PlimsollJobFails, eval_time: 88m, exp_alerts: []}
  # A job that runs every 30 minutes takes 10 minutes instead of 1 from 120 on. Its pod gets a new address at 140. Another is slow once.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_job_run_seconds_count{instance="a",job_name="half"}', values: '1x29 2x29 3x29 4x29 5x19 stale'}
      - {series: 'plimsoll_job_run_seconds_sum{instance="a",job_name="half"}', values: '60x29 120x29 180x29 240x29 840x19 stale'}
      - {series: 'plimsoll_job_run_seconds_count{instance="a2",job_name="half"}', values: '_x150 1x29'}
      - {series: 'plimsoll_job_run_seconds_sum{instance="a2",job_name="half"}', values: '_x150 600x29'}
      - {series: 'plimsoll_job_run_seconds_count{instance="a",job_name="stray"}', values: '1x119 2x59'}
      - {series: 'plimsoll_job_run_seconds_sum{instance="a",job_name="stray"}', values: '60x119 660x59'}
    alert_rule_test:
      - {alertname: PlimsollJobSlow, eval_time: 145m, exp_alerts: []}
      - alertname: PlimsollJobSlow
        eval_time: 175m
        exp_alerts:
          - exp_labels: {severity: warning, job_name: half}
            exp_annotations: {summary: "Job half takes more than three times as long as usual"}
  # A daily job is fine on the first day, and slow and failing on the next two. The broker forgets its name before each run.
  - interval: 5m
    input_series:
      - {series: 'plimsoll_job_finished_total{instance="a",job_name="daily"}', values: '1x283 stale _x3 0x283 stale _x3 0x12'}
      - {series: 'plimsoll_job_failed_total{instance="a",job_name="daily"}', values: '0x283 stale _x3 1x283 stale _x3 1x12'}
      - {series: 'plimsoll_job_run_seconds_count{instance="a",job_name="daily"}', values: '1x283 stale _x3 1x283 stale _x3 1x12'}
      - {series: 'plimsoll_job_run_seconds_sum{instance="a",job_name="daily"}', values: '60x283 stale _x3 240x283 stale _x3 240x12'}
    alert_rule_test:
      - {alertname: PlimsollJobFails, eval_time: 24h30m, exp_alerts: []}
      - {alertname: PlimsollJobSlow, eval_time: 24h30m, exp_alerts: []}
      - alertname: PlimsollJobFails
        eval_time: 48h30m
        exp_alerts:
          - exp_labels: {severity: warning, job_name: daily}
            exp_annotations: {summary: "More than 10% of the attempts of job daily fail. `plimsoll jobs` names the workers"}
      - alertname: PlimsollJobSlow
        eval_time: 48h30m
        exp_alerts:
          - exp_labels: {severity: warning, job_name: daily}
            exp_annotations: {summary: "Job daily takes more than three times as long as usual"}
  # A publish comes every 30 minutes. On a each is slow, and on b each is refused.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_publish_duration_seconds_bucket{instance="a",le="0.25"}', values: '0x90'}
      - {series: 'plimsoll_publish_duration_seconds_bucket{instance="a",le="1"}', values: '0x29 1x29 2x30'}
      - {series: 'plimsoll_publish_duration_seconds_bucket{instance="a",le="+Inf"}', values: '0x29 1x29 2x30'}
      - {series: 'plimsoll_publishes_refused_total{instance="b",dir="/d",reason="disk"}', values: '0x29 1x29 2x30'}
      - {series: 'plimsoll_messages_published_total{instance="b"}', values: '0x90'}
    alert_rule_test:
      - {alertname: PlimsollConfirmsSlow, eval_time: 55m, exp_alerts: []}
      - alertname: PlimsollConfirmsSlow
        eval_time: 85m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "One in a hundred publishes takes over 250 ms"}
      - alertname: PlimsollRefusalsOverBudget
        eval_time: 85m
        exp_alerts:
          - exp_labels: {severity: warning, instance: b}
            exp_annotations: {summary: "More than 0.1% of the publishes of the last hour were refused"}
  # A pod comes back with a new address at 70 minutes, and counts before its first scrape. What b has counted is old.
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{instance="a2"}', values: '_x70 4190x70'}
      - {series: 'process_start_time_seconds{instance="b"}', values: '0x140'}
      - {series: 'plimsoll_messages_given_up_total{instance="a2"}', values: '_x70 1x70'}
      - {series: 'plimsoll_messages_given_up_total{instance="b"}', values: '_x70 5x70'}
      - {series: 'plimsoll_amqp_lost_publishes_total{instance="a2"}', values: '_x70 1x70'}
      - {series: 'plimsoll_amqp_lost_publishes_total{instance="b"}', values: '_x70 5x70'}
      - {series: 'plimsoll_results_evicted_total{instance="a2"}', values: '_x70 1x70'}
      - {series: 'plimsoll_results_evicted_total{instance="b"}', values: '_x70 5x70'}
    alert_rule_test:
      - alertname: PlimsollMessagesDie
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a2}
            exp_annotations: {summary: "Messages died in the last 10 minutes"}
      - alertname: PlimsollAmqpPublishesLost
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a2}
            exp_annotations: {summary: "Publishes over AMQP were lost in the last hour: the log names their clients"}
      - alertname: PlimsollResultsEvicted
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a2}
            exp_annotations: {summary: "Results are deleted before their time: raise broker.results_max"}
      - {alertname: PlimsollMessagesDie, eval_time: 81m, exp_alerts: []}
      - {alertname: PlimsollResultsEvicted, eval_time: 81m, exp_alerts: []}
      - {alertname: PlimsollAmqpPublishesLost, eval_time: 131m, exp_alerts: []}
  # One pod gets a new address. The pod of another broker cannot be placed.
  - interval: 1m
    input_series:
      - {series: 'up{job="plimsoll",instance="a"}', values: '1x9 stale'}
      - {series: 'up{job="plimsoll",instance="a2"}', values: '_x11 1x9'}
      - {series: 'up{job="plimsoll",cluster="y",instance="b"}', values: '1x9 stale'}
    alert_rule_test:
      - {alertname: PlimsollTargetsGone, eval_time: 11m, exp_alerts: []}
      - alertname: PlimsollTargetsGone
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: plimsoll, cluster: y}
            exp_annotations: {summary: "Prometheus no longer finds any of these brokers"}
  # One batch takes a fifth of a disk. On another disk, a batch each hour takes as much.
  - interval: 1m
    input_series:
      - {series: 'plimsoll_disk_free_bytes{dir="/once"}', values: '1000x129 800x50'}
      - {series: 'plimsoll_disk_hard_bytes{dir="/once"}', values: '100x180'}
      - {series: 'plimsoll_disk_free_bytes{dir="/hourly"}', values: '1000x29 800x59 600x59 400x30'}
      - {series: 'plimsoll_disk_hard_bytes{dir="/hourly"}', values: '100x180'}
    alert_rule_test:
      - alertname: PlimsollDiskFullSoon
        eval_time: 148m
        exp_alerts:
          - exp_labels: {severity: warning, dir: /hourly}
            exp_annotations: {summary: "Publishes will be refused on /hourly within 4 hours"}
  # The damage is older than a day. A scrape failed exactly a day ago.
  - interval: 5m
    input_series:
      - {series: 'plimsoll_records_restored_total{dir="/d"}', values: '1x2 stale 1x290'}
      - {series: 'plimsoll_records_lost_total{dir="/d"}', values: '0x2 stale 0x290'}
    alert_rule_test:
      - {alertname: PlimsollRecordsDamaged, eval_time: 24h16m, exp_alerts: []}
