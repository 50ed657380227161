# Prometheus alerting rules for headcount. Add this file to `rule_files`; docs/guides/operate/monitoring.md explains the metrics.
groups:
  - name: headcount
    rules:
      - alert: HeadcountNoNodes
        # A cluster that was scraped within the last day has disappeared, or there is none at all.
        expr: >-
          group by (job, namespace, cluster, cluster_name) (last_over_time(headcount_cluster_info[1d]))
          unless group by (job, namespace, cluster, cluster_name) (headcount_cluster_info)
          or on () absent(headcount_ready)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of a cluster can be scraped."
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
          summary: "Atomic commands fail, and in primary mode all data commands."
          description: "Start or reconnect the nodes that headcount doctor names, or FORGET those that have stopped for good. Check that the voters can write to their disks."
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
      - alert: HeadcountOtherCluster
        expr: headcount_condition{condition="other_cluster"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The node is in contact with another cluster of the same name and key, which has separate data."
          description: "headcount doctor names it. Correct the seeds, or if the two should be one cluster, run MERGE."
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
      - alert: HeadcountReplicationLag
        expr: headcount_replication_lag_seconds >= 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The node is {{ $value }} s behind its peers, so its reads are stale."
          description: "After an outage it catches up by itself. Otherwise check its bandwidth, its processor and its log."
      - alert: HeadcountLinkSaturated
        expr: headcount_condition{condition="link_saturated"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Writes exceed the capacity of the node's link or processor, so it cannot catch up."
          description: "Give it more bandwidth or processor time, or write less."
      - alert: HeadcountExpirySuspended
        expr: headcount_condition{condition="expiry_suspended"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Most nodes are absent, so keys that they may have renewed are not removed when they expire."
          description: "Start the nodes that headcount doctor names, or remove them with FORGET."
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
          summary: "A voter or a persistent node is missing, or fewer than cluster_size nodes are up."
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
        # The range is under half of `for`, so that two short bursts do not add up to an alert.
        expr: increase(headcount_calls_to_try_again_total[2m]) > 5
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
      - alert: HeadcountRefusingClients
        expr: headcount_condition{condition="refusing_clients"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The node turns new clients away."
          description: "headcount doctor names the cause, such as resp.max_connections."
      - alert: HeadcountCertificateInvalid
        expr: headcount_condition{condition="certificate_invalid"} == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The TLS certificate of the Redis port has expired, or is not valid yet."
          description: "Renew it, or correct the clock."
      - alert: HeadcountCertificateExpiring
        expr: headcount_condition{condition="certificate_expiring"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The TLS certificate of the Redis port expires soon."
          description: "Renew it."
      - alert: HeadcountCredentialsNotLoaded
        expr: headcount_condition{condition="credentials_not_loaded"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "An ACL or TLS file is invalid, or the ACL file was changed without a reload."
          description: "Correct the file that headcount doctor names, and for the ACL file send SIGHUP. The node would not start with an invalid file."
      - alert: HeadcountCommandsSlow
        expr: >-
          histogram_quantile(0.99, rate(headcount_resp_command_duration_seconds_bucket[2m])) > 0.5
          or histogram_quantile(0.99, rate(headcount_atomic_wait_duration_seconds_bucket[2m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of Redis commands or atomic commands take more than 500 ms."
          description: "Check the voters' disks, the round trips between nodes, and SLOWLOG GET on the primary."
      - alert: HeadcountNodeSlow
        expr: headcount_member_slow == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A node responds much more slowly than the others. The labels member and cause say which and why."
          description: "The others execute its atomic commands meanwhile. Repair its network, disk or processor, or replace its machine."
      - alert: HeadcountOverloaded
        expr: headcount_condition{condition="overloaded"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The leader or primary lacks processor time, as its predecessor did, so its commands are slow."
          description: "Look for long scripts with SLOWLOG GET. If there are none, check its processor limit and its machine's load."
      - alert: HeadcountDiskSlow
        # The syncs of a starved process take long too.
        expr: >-
          max without (condition) (headcount_condition{condition="disk_slow"} == 1)
          or histogram_quantile(0.99, rate(headcount_disk_sync_duration_seconds_bucket[2m])) > 0.5
          unless ignoring (member, cause) headcount_member_slow{cause="processor"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Disk writes are slow. On half of the voters, they delay every command."
          description: "Move data_dir to a faster disk."
      - alert: HeadcountFrequentElections
        # Leader changes would not do: a rolling restart can cause one for each node.
        expr: increase(headcount_elections_total[15m]) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The cluster keeps electing a leader, and writes wait each time."
          description: "Check the voters' disks, processor load and network."
      - alert: HeadcountRestarting
        # A deploy and its rollback are two restarts.
        expr: changes(headcount_start_time_seconds[30m]) > 2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The node has restarted three times or more in 30 minutes."
          description: "Read the end of its previous log, and check whether it was killed for lack of memory."
      - alert: HeadcountDiskSpaceLow
        expr: headcount_disk_free_bytes < headcount_disk_bytes + 256 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The volume of data_dir will soon have no room to compact the data file."
          description: "Remove keys or other files, or enlarge the volume."
      - alert: HeadcountResidentMemoryHigh
        # This assumes that the process may use four times max_memory_bytes, as in kubernetes.yaml.
        expr: headcount_resident_memory_bytes > 3 * headcount_memory_limit_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The process uses over three times max_memory_bytes, and may be killed."
          description: "Check the clients with CLIENT LIST, and queued_bytes in STATS, or give the process more memory."
