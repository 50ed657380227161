# Three nodes that find each other by the name of a service. Build the image from the Dockerfile at the top of the
# repository, and load it into your cluster, or push it to your registry and change `image` below.
#
#   docker build --tag headcount:0.2.0 .
#   kubectl create secret generic headcount --from-literal=keys="$(headcount keygen)" \
#     --from-literal=http-token="$(headcount keygen)" --from-literal=resp-password="$(headcount keygen)" \
#     --from-literal=users.acl="$(sed "s|local-game-password|$(headcount keygen)|" examples/deploy/users.acl)"
#   kubectl apply -f examples/deploy/kubernetes.yaml
#
# In a copy of a namespace, create the secret anew: its volumes have the original's cluster id, so only the key differs.
#
# Without a local CLI, `docker run --rm headcount:0.2.0 keygen` makes the secrets. prometheus.yaml has the scrape settings.
apiVersion: v1
kind: Service
metadata:
  name: headcount
spec:
  clusterIP: None
  # After a full shutdown no pod is ready until it has found the others, so DNS must list those that are not ready.
  publishNotReadyAddresses: true
  selector:
    app: headcount
  ports:
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: links, port: 7946, protocol: TCP }
---
# Redis clients connect here, and reach only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: redis-headcount
spec:
  selector:
    app: headcount
  ports:
    - { name: redis, port: 6379, targetPort: redis }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headcount
spec:
  serviceName: headcount
  # HEADCOUNT_CLUSTER_SIZE below is the same number.
  replicas: 3
  # No pod is ready alone, so none may wait for the one before it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: headcount
  template:
    metadata:
      labels:
        app: headcount
    spec:
      # On SIGTERM a node finishes its open calls and leaves gracefully.
      terminationGracePeriodSeconds: 30
      # A node finds services by DNS, and needs no variables for them.
      enableServiceLinks: false
      # A zone or a host that fails takes one pod with it.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: headcount
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: headcount
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
        # The group that may read the keys and write the data.
        fsGroup: 7946
      containers:
        - name: node
          image: headcount:0.2.0
          command: ["/usr/local/bin/headcount", "node", "--no-console"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: HEADCOUNT_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # Without this ConfigMap, the name is "headcount". It cannot change once the cluster has data.
            - name: HEADCOUNT_CLUSTER
              valueFrom: { configMapKeyRef: { name: headcount, key: cluster, optional: true } }
            # Empty unless Kubernetes copies the node's topology labels to its pods.
            - name: HEADCOUNT_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - { name: HEADCOUNT_DATA_DIR, value: /var/lib/headcount }
            # In a pod with an IPv6 address, 0.0.0.0 means [::].
            - { name: HEADCOUNT_LISTEN, value: "0.0.0.0:7946" }
            - { name: HEADCOUNT_ADVERTISE, value: "$(POD_IP)" }
            - { name: HEADCOUNT_SEEDS, value: "headcount:7946" }
            - { name: HEADCOUNT_KEYS_FILE, value: /etc/headcount/keys }
            - { name: HEADCOUNT_HTTP, value: "0.0.0.0:7948" }
            - name: HEADCOUNT_HTTP_TOKEN
              valueFrom: { secretKeyRef: { name: headcount, key: http-token } }
            - { name: HEADCOUNT_RESP_LISTEN, value: "0.0.0.0:6379" }
            - name: HEADCOUNT_RESP_PASSWORD
              valueFrom: { secretKeyRef: { name: headcount, key: resp-password } }
            - { name: HEADCOUNT_RESP_ACL_FILE, value: /etc/headcount/users.acl }
            # All nodes act as one Redis. In local mode, a client could miss a write at another node.
            - { name: HEADCOUNT_RESP_MODE, value: primary }
            # With fixed voters, every acknowledged write is on two disks. The first start needs all three nodes, then any two.
            - { name: HEADCOUNT_VOTERS, value: "headcount-0,headcount-1,headcount-2" }
            # With it, a pod that loses the majority fails its readiness probe, so clients go to the others.
            - { name: HEADCOUNT_CLUSTER_SIZE, value: "3" }
            # Each pod holds all data. Keep the memory limit and the volume at four times this, or more.
            - { name: HEADCOUNT_LIMITS_MAX_MEMORY_BYTES, value: 512MiB }
          ports:
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: links, containerPort: 7946, protocol: TCP }
            - { name: http, containerPort: 7948, protocol: TCP }
            - { name: redis, containerPort: 6379, protocol: TCP }
          resources:
            requests: { cpu: 250m, memory: 2Gi }
            limits: { memory: 2Gi }
          # A node answers once it has read its file.
          startupProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 10
            failureThreshold: 6
          volumeMounts:
            - { name: secret, mountPath: /etc/headcount, readOnly: true }
            - { name: data, mountPath: /var/lib/headcount }
      volumes:
        - name: secret
          secret:
            secretName: headcount
            defaultMode: 0440
            items:
              - { key: keys, path: keys }
              - { key: users.acl, path: users.acl }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 2Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: headcount
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: headcount
---
# A daily backup, named after its weekday, so the last seven are kept. Copy them to storage outside this cluster too.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: headcount-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            # The services and the disruption budget must not select this pod.
            app: headcount-backup
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            seccompProfile: { type: RuntimeDefault }
            fsGroup: 7946
          containers:
            - name: backup
              image: headcount:0.2.0
              command: ["/bin/sh", "-c", "exec /usr/local/bin/headcount backup --replace /backups/`date +%A`.backup"]
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              # The command joins the cluster as a temporary node, so these are the same as above.
              env:
                - name: HEADCOUNT_CLUSTER
                  valueFrom: { configMapKeyRef: { name: headcount, key: cluster, optional: true } }
                - { name: HEADCOUNT_SEEDS, value: "headcount:7946" }
                - { name: HEADCOUNT_KEYS_FILE, value: /etc/headcount/keys }
                - { name: HEADCOUNT_VOTERS, value: "headcount-0,headcount-1,headcount-2" }
              resources:
                requests: { cpu: 250m, memory: 2Gi }
                limits: { memory: 2Gi }
              volumeMounts:
                - { name: secret, mountPath: /etc/headcount, readOnly: true }
                - { name: backups, mountPath: /backups }
          volumes:
            - name: secret
              secret:
                secretName: headcount
                defaultMode: 0440
                items:
                  - { key: keys, path: keys }
            - name: backups
              persistentVolumeClaim: { claimName: headcount-backups }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: headcount-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Seven backups, and the one that is being written.
    requests: { storage: 5Gi }
