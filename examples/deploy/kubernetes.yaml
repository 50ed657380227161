# Three nodes that find each other by the name of a service. The image is yours: the program `headcount`, or your server
# that embeds a node.
#
#   kubectl create secret generic headcount --from-literal=keys="$(headcount keygen)" \
#     --from-literal=http-token="$(headcount keygen)"
#   kubectl apply -f kubernetes.yaml
apiVersion: v1
kind: Service
metadata:
  name: headcount
spec:
  clusterIP: None
  # A node finds the others before it is ready.
  publishNotReadyAddresses: true
  selector:
    app: headcount
  ports:
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: links, port: 7946, protocol: TCP }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headcount
spec:
  serviceName: headcount
  # HEADCOUNT_FLEET_SIZE below is the same number.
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
      # The node says goodbye on SIGTERM, and waits for the calls that it has open.
      terminationGracePeriodSeconds: 30
      # Otherwise a service named headcount would set variables that a node takes for misspelt settings.
      enableServiceLinks: false
      # A host that fails takes one pod with it.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: headcount
      # The group that may read the keys and write the data.
      securityContext:
        fsGroup: 7946
      containers:
        - name: node
          image: your-registry/your-server:1
          command: ["/usr/local/bin/headcount", "node", "--no-console"]
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: HEADCOUNT_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # An update stops at the first pod that cannot reach the others.
            - { name: HEADCOUNT_FLEET_SIZE, value: "3" }
            - { name: HEADCOUNT_DATA_DIR, value: /var/lib/headcount }
            # In a pod with an IPv6 address, 0.0.0.0 stands for [::].
            - { name: HEADCOUNT_LISTEN, value: "0.0.0.0:7946" }
            - { name: HEADCOUNT_ADVERTISE, value: "$(POD_IP)" }
            - { name: HEADCOUNT_SEEDS, value: "headcount:7946" }
            - { name: HEADCOUNT_KEYS_FILE, value: /etc/headcount/keys }
            - { name: HEADCOUNT_HTTP, value: "0.0.0.0:7948" }
            - name: HEADCOUNT_HTTP_TOKEN
              valueFrom: { secretKeyRef: { name: headcount, key: http-token } }
          ports:
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: links, containerPort: 7946, protocol: TCP }
            - { name: http, containerPort: 7948, protocol: TCP }
          # Each pod holds all data: ask for more than `headcount_memory_bytes` shows.
          resources:
            requests: { cpu: 250m, memory: 512Mi }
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
  # Four times the data, or more.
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
