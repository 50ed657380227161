# Prometheus alerting rules for headcount. Add this file to `rule_files`; docs/guides/monitoring.md explains the metrics.
groups:
  - name: headcount
    rules:
      - alert: HeadcountNoNodes
        expr: absent(headcount_ready)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node can be scraped."
          description: "Check the processes, and the targets in Prometheus."
      - alert: HeadcountNotReady
        expr: headcount_condition{condition="joining"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The node is waiting for other nodes, or for their data."
          description: "Its log says which."
      - alert: HeadcountNoMajority
        expr: headcount_condition{condition="no_majority"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Atomic commands fail, and in primary mode all commands."
          description: "Start or reconnect the nodes that headcount doctor names. Check that the voters can write to their disks."
      - alert: HeadcountNoPrimary
        expr: headcount_condition{condition="no_primary"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The node reaches no primary, so the commands of its Redis clients fail."
          description: "Open TCP between all nodes, in both directions."
      - alert: HeadcountLogStalled
        expr: headcount_condition{condition="log_stalled"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The node cannot apply a committed Raft entry."
          description: "Keep its log and data directory for a bug report. Replace it, and restore a backup if the next leader fails too."
      - alert: HeadcountMemoryFull
        expr: headcount_condition{condition="memory_full"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Writes that may add data fail with OOM."
          description: "Remove keys, or restart with a higher max_memory_bytes."
      - alert: HeadcountDiskFull
        expr: headcount_condition{condition="disk_full"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The volume is nearly full. Unless most voters have room, writes that may add data fail with OOM."
          description: "Remove keys, or enlarge the volume."
      - alert: HeadcountNotVoting
        expr: headcount_condition{condition="not_voting"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A voter cannot vote, so stopping another may lose the majority."
          description: "Check its disk. Stop no other voter meanwhile."
      - alert: HeadcountMixedModes
        expr: headcount_condition{condition="mixed_modes"} == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A Redis port bypasses the primary, so two clients can take the same job or lock."
          description: "Restart the nodes that headcount doctor names in primary mode."
      - alert: HeadcountAlone
        expr: headcount_links == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The node has no link with any other."
          description: "Its log names the seeds that did not answer."
      - alert: HeadcountMemberDown
        expr: headcount_member_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Nothing is received from {{ $labels.member }}."
          description: "Check that node."
      - alert: HeadcountLinkDown
        expr: headcount_member_linked == 0 and headcount_member_up == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.member }} is alive, but nothing is replicated between the two nodes."
          description: "Open TCP in both directions."
      - alert: HeadcountMemoryHigh
        expr: headcount_memory_bytes / headcount_memory_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Writes that may add data will soon fail."
          description: "Remove keys, or restart with a higher max_memory_bytes."
      - alert: HeadcountDiskBehind
        expr: headcount_condition{condition="disk_failing"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk is full, broken or slow."
          description: "The log says which. Do not stop all nodes."
      - alert: HeadcountNodesMissing
        expr: headcount_condition{condition="nodes_missing"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A voter or a persistent node is missing, or fewer than fleet_size nodes are up."
          description: "Start the nodes that headcount doctor names."
      - alert: HeadcountReplicasDiffered
        expr: increase(headcount_differing_rows_total[1h]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Two replicas differed although they had applied the same writes."
          description: "Check the log for the key."
      - alert: HeadcountMessagesDropped
        expr: rate(headcount_messages_dropped_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Subscribers or peers read too slowly."
          description: "If queued_bytes in STATS is above zero, it is a peer."
      - alert: HeadcountAtomicCommandsFailing
        expr: rate(headcount_calls_to_try_again_total[5m]) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Locks, pops and atomic counters fail with TRYAGAIN."
          description: "A majority is missing, or nodes keep joining and leaving."
      - alert: HeadcountConnectionsWithoutKey
        expr: rate(headcount_refused_without_key_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A process connects without the cluster key."
          description: "The log has its address."
      - alert: HeadcountGossipWithWrongKey
        expr: rate(headcount_unsealed_datagrams_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A process sends gossip with another key, or none."
          description: "Compare the keys of all nodes."
