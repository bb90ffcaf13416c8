# Alert rules for Prometheus over the metrics of bilrostd.  The scrape job is called "bilrost" here:
#   scrape_configs: [ { job_name: bilrost, static_configs: [ { targets: [ "10.0.0.11:8091", "10.0.0.12:8091", "10.0.0.13:8091" ] } ] } ]
groups:
  - name: bilrost
    rules:
      - alert: BilrostNodeDown
        expr: up{job="bilrost"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its clients are on other nodes. Persistent messages stop if two of three nodes are down. Run systemctl status bilrostd on the node."
      - alert: BilrostNodeSick
        expr: bilrost_node_sick{job="bilrost"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is sick: {{ $labels.symptom }}"
          description: "The other nodes have taken over, so stop none of them. bilrostctl status names what to check."
      - alert: BilrostClusterSplit
        expr: max(bilrost_cluster_live_members{job="bilrost"}) != min(bilrost_cluster_live_members{job="bilrost"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "nodes disagree about which members are alive"
          description: "Run bilrost-setup check on each node: it names the port or route that does not work."
      - alert: BilrostStrangers
        expr: sum by (instance) (rate(bilrost_gossip_dropped_total{job="bilrost", reason!="flooded"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives gossip packets from outside its cluster"
          description: "The sender has another env or key, or is an attacker. journalctl -u bilrostd on the receiver shows the source and the mismatch."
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
      - alert: BilrostNoLeaders
        expr: sum(bilrost_store_leaders{job="bilrost"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "no range has a leader"
          description: "Persistent sessions and retained messages wait: bring a majority of the nodes back."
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
          cause!~"clean_start|session_ended|node_failed|deleted|purged|group_ended|message_expired|not_authorized"}[15m])) > 0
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
      - alert: BilrostDiskFills
        expr: bilrost_disk_free_bytes{job="bilrost"} / bilrost_disk_bytes{job="bilrost"} < 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "less than a tenth of the disk is free on {{ $labels.instance }}"
          description: "A full disk refuses writes: free space under data_dir, or enlarge the disk."
      - alert: BilrostQueueBudgetFills
        expr: bilrost_queue_disk_bytes{job="bilrost"} / (bilrost_queue_disk_max_bytes{job="bilrost"} > 0) > 0.5
        labels: { severity: warning }
        annotations:
          summary: "queues use more than half of queue_disk_max on {{ $labels.instance }}"
          description: "bilrostctl status names the largest queues and the time left."
      - alert: BilrostNamedQueueFills
        expr: bilrost_named_queue_bytes{job="bilrost"} / (bilrost_named_queue_max_bytes{job="bilrost"} > 0) > 0.8
        labels: { severity: warning }
        annotations:
          summary: "the queue {{ $labels.queue }} has more than 80 % of its maxBytes"
          description: "At the limit it refuses or drops new messages: start a reader, or raise maxBytes."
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
      - alert: BilrostConnectorPaused
        expr: max by (connector) (bilrost_connector_state{job="bilrost",state="paused"}) unless on (connector) bilrost_connector_state{job="bilrost",state="running"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the connector {{ $labels.connector }} is paused"
          description: "Its messages wait. bilrostctl connector test NAME finds the cause."
      - alert: BilrostConnectorFails
        expr: max by (connector) (bilrost_connector_failing_seconds{job="bilrost"}) > 300
        labels: { severity: warning }
        annotations:
          summary: "the connector {{ $labels.connector }} has failed for {{ $value | humanizeDuration }}"
          description: "bilrostctl connector test NAME finds the host and the cause."
      - alert: BilrostConnectorRunsNowhere
        expr: max by (connector) (label_replace(bilrost_named_queue_readers{job="bilrost",queue=~"connector[.].+"}, "connector", "$1", "queue", "connector[.](.+)")) == 0 unless on (connector) bilrost_connector_state{job="bilrost",state="disabled"}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "no host runs the connector {{ $labels.connector }}"
          description: "Its messages wait. On each host: systemctl status bilrost-connect."
      - alert: BilrostConnectorStandbyFails
        expr: max by (connector, host) (bilrost_connector_standby_error{job="bilrost"}) and on (connector) bilrost_connector_state{job="bilrost",state="running"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.host }} could not take over the connector {{ $labels.connector }}"
          description: "bilrostctl connector test NAME finds the cause."
      - alert: BilrostConnectorGap
        expr: max by (connector) (bilrost_connector_gap{job="bilrost"})
        labels: { severity: warning }
        annotations:
          summary: "the table of the connector {{ $labels.connector }} lacks rows"
          description: "bilrostctl status has the positions. With the key keep of its queue, the connector fills such gaps."
      - alert: BilrostDamageFound
        expr: bilrost_store_damaged{job="bilrost"} + bilrost_scrub_damaged_files{job="bilrost"} + increase(bilrost_store_damage_total{job="bilrost"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged data"
          description: "Its journal names the file. Check its disk, and stop no node while bilrostctl status has an alarm about it."
      - alert: BilrostNoIntactReplica
        expr: bilrost_store_damaged{job="bilrost"} == 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "no other node can replace the damaged data of {{ $labels.instance }}"
          description: "Start the missing nodes. Otherwise bilrostctl status names the command that saves what is readable."
      - alert: BilrostScrubOverdue
        expr: bilrost_scrub_overdue{job="bilrost"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "the scrub of {{ $labels.instance }} is overdue"
          description: "Damage may go unnoticed. Raise scrub_rate, and look for node.scrub in its journal."
      - alert: BilrostBackupMissing
        expr: max(bilrost_backup_failed{job="bilrost"} + bilrost_backup_overdue{job="bilrost"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "a timed backup has failed or is overdue"
          description: "journalctl -u bilrost-backup on the host with the timer has the reason."
      - alert: BilrostCertificateExpires
        expr: bilrost_certificate_expires_timestamp_seconds{job="bilrost"} - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires within two weeks"
          description: "Replace the file and run systemctl reload bilrostd."
      - alert: BilrostMessagesWait
        expr: bilrost_queue_age_seconds{job="bilrost"} > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a message waits for {{ $value }} s on {{ $labels.instance }}"
          description: "A connected subscriber does not keep up: bilrostctl top names it."
