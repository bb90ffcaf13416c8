# Alert rules for Prometheus over the metrics of bilrostd.  The scrape job is called "bilrost" here:
#   scrape_configs: [ { job_name: bilrost, static_configs: [ { targets: [ "10.0.0.11:8091", "10.0.0.12:8091", "10.0.0.13:8091" ] } ] } ]
groups:
  - name: bilrost
    rules:
      # These two cover every alarm of bilrostctl status.  The label `alarm` is its identifier in ALARMS.md.
      - alert: BilrostCriticalAlarm
        expr: max by (alarm, node) (bilrost_alarm{job="bilrost", level="critical"}) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.alarm }}{{ with $labels.node }} on {{ . }}{{ end }}"
          description: "bilrostctl status has the details and the remedy."
      - alert: BilrostWarningAlarm
        expr: max by (alarm, node) (bilrost_alarm{job="bilrost", level="warning"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.alarm }}{{ with $labels.node }} on {{ . }}{{ end }}"
          description: "bilrostctl status has the details and the remedy."

      # The others see what no alarm covers: a node that Prometheus cannot reach, rates, and trends.
      - alert: BilrostNodeDown
        expr: up{job="bilrost"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its clients are on other nodes. Persistent messages stop if two of three nodes are down. Run systemctl status bilrostd on the node."
      - alert: BilrostClusterSplit
        expr: max(bilrost_cluster_live_members{job="bilrost"}) != min(bilrost_cluster_live_members{job="bilrost"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "nodes disagree about which members are alive"
          description: "Run bilrost-setup check on each node: it names the port or route that does not work."
      - alert: BilrostFlapping
        expr: increase(bilrost_gossip_refutes_total{job="bilrost"}[10m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "other nodes keep suspecting {{ $labels.instance }}"
          description: "The node answers late or its packets are lost: look at its load, its network and bilrost_gossip_health_score."
      - alert: BilrostMajorityAtRisk
        expr: min(bilrost_cluster_survives_node_failures{job="bilrost"}) < 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the cluster survives no further node failure"
          description: "Another node failure can stop operations that need a quorum. bilrostctl status names the reason."
      - alert: BilrostElections
        expr: increase(bilrost_store_elections_total{job="bilrost"}[10m]) > 10
        labels: { severity: warning }
        annotations:
          summary: "leaders change often on {{ $labels.instance }}"
          description: "Check for a slow disk, a slow network, or a node that fails repeatedly."
      - alert: BilrostProposalsWait
        expr: bilrost_store_pending{job="bilrost"} > 10000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} proposals wait on {{ $labels.instance }}"
          description: "The disks or the network between the nodes cannot keep up."
      - alert: BilrostAcknowledgedMessagesDropped
        expr: >
          sum by (cause) (increase(mqtt_dropped_messages_total{job="bilrost", qos="1-2",
          cause!~"clean_start|session_ended|node_failed|deleted|purged|group_ended|message_expired|not_authorized|reconnected"}[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "messages of QoS 1 or 2 were dropped: {{ $labels.cause }}"
          description: "Neither a client nor an operator asked for this. bilrostctl status names the clients and the remedy."
      - alert: BilrostBacklogGrows
        expr: >
          sum(mqtt_psession_queued_gauge{job="bilrost"}) > 100000
          and sum(delta(mqtt_psession_queued_gauge{job="bilrost"}[15m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} messages wait in stored queues, and their number grows"
          description: "A subscriber is away or too slow: bilrostctl queue names it."
      - alert: BilrostDrops
        expr: >
          sum by (instance) (rate(mqtt_drop_overflow_count_total{job="bilrost"}[5m]) + rate(mqtt_drop_oversize_count_total{job="bilrost"}[5m])
          + rate(mqtt_drop_resource_count_total{job="bilrost"}[5m]) + rate(mqtt_drop_link_count_total{job="bilrost"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "messages are dropped on {{ $labels.instance }}"
          description: "overflow: queues of slow subscribers; oversize: above the receiver's maximum; resource: memory_max; link: another node."
      - alert: BilrostMemoryShort
        expr: rate(mqtt_memory_shed_count_total{job="bilrost"}[5m]) > 0 or rate(mqtt_memory_refused_count_total{job="bilrost"}[5m]) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sheds load: memory_max is reached"
          description: "QoS 0 is dropped and clients are refused. Find slow subscribers, or give the node more memory."
      - alert: BilrostLoginsFail
        expr: sum by (instance, reason) (rate(bilrost_logins_refused_total{job="bilrost"}[5m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} refused logins a second on {{ $labels.instance }}: {{ $labels.reason }}"
          description: "Devices use an old password, or an attacker is guessing passwords: the log names the clients."
      - alert: BilrostStalledClients
        expr: sum by (instance) (rate(mqtt_ex_stalled_count_total{job="bilrost"}[15m])) > 0
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "clients on {{ $labels.instance }} do not acknowledge"
          description: "The clients stay connected but do not respond: look for hanging consumers."
      - alert: BilrostNamedQueueLags
        expr: max by (tenant, queue) (bilrost_named_queue_age_seconds{job="bilrost",queue!="dead"}) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the oldest message of the queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}"
          description: "Its readers or its connector are absent, failing or too slow: bilrostctl queue info NAME."
      - alert: BilrostDeadLettersWait
        expr: max by (tenant) (bilrost_named_queue_messages{job="bilrost",queue="dead"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the tenant {{ $labels.tenant }} has {{ $value }} dead letters"
          description: "bilrostctl queue show dead has the reasons. Remove the cause, then: bilrostctl queue retry NAME."
      - alert: BilrostDamageFound
        expr: bilrost_store_damaged{job="bilrost"} + bilrost_scrub_damaged_files{job="bilrost"} + increase(bilrost_store_damage_total{job="bilrost"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged data"
          description: "Its journal names the file. Check its disk, and stop no node while bilrostctl status has an alarm about it."
