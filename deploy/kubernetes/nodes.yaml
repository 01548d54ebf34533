# Five independent Redis nodes on different machines. There is no replication: the StatefulSet only gives
# each node a name and a disk. Every write is synced to the disk, so that deleted API keys and usage outlast a
# restart of all nodes. docs/guides/deploy.md has the steps, and the Secret that this file needs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: everlock-nodes
data:
  # A StatefulSet stops a pod before another one gets its name, so the pause need not outlast stale DNS. That is not
  # true for a pod that you delete by force: do so only when its machine is off.
  EVERLOCK_NODES: "\
    redis://everlock-node-0.everlock-node?failover=fenced,\
    redis://everlock-node-1.everlock-node?failover=fenced,\
    redis://everlock-node-2.everlock-node?failover=fenced,\
    redis://everlock-node-3.everlock-node?failover=fenced,\
    redis://everlock-node-4.everlock-node?failover=fenced"
  EVERLOCK_NODE_PASSWORD_FILE: /secrets/redis-password
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: everlock-node
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: everlock-node
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [everlock, everlock-node]
        # Applications that use the library.
        - podSelector:
            matchLabels:
              everlock-node-client: "true"
      ports:
        - port: 6379
---
apiVersion: v1
kind: Service
metadata:
  name: everlock-node
  labels:
    app.kubernetes.io/name: everlock-node
spec:
  # Clients connect to each node by its name, such as everlock-node-0.everlock-node. There is no load
  # balancing. A node must be reachable before it is ready, so that it can be rebuilt.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: everlock-node
  ports:
    - name: redis
      port: 6379
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: everlock-node
spec:
  # The cluster works without two of its five nodes. One at a time leaves room for a failure.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: everlock-node
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: everlock-node
  labels:
    app.kubernetes.io/name: everlock-node
spec:
  serviceName: everlock-node
  replicas: 5
  # No node is ready before all of them run, so they must start together. An update still restarts one at a
  # time, and waits until it is ready.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: everlock-node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: everlock-node
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Required, since nodes on one machine fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: everlock-node
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: everlock-node
      initContainers:
        # A sidecar, so that it runs during the next step and for the whole life of the pod.
        - name: redis
          restartPolicy: Always
          image: redis:8.12-alpine
          env:
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  name: everlock
                  key: redis-password
          args:
            - redis-server
            - --requirepass
            - $(REDISCLI_AUTH)
            # A full node refuses new locks instead of being killed. A rewrite of its file may double its memory.
            - --maxmemory
            - 200mb
            - --save
            - ""
            - --maxmemory-policy
            - noeviction
            - --appendonly
            - "yes"
            - --appendfsync
            - always
            - --no-appendfsync-on-rewrite
            - "no"
            - --dir
            - /data
          ports:
            - name: redis
              containerPort: 6379
          startupProbe:
            exec:
              command: [redis-cli, -e, ping]
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 300
          readinessProbe:
            exec:
              command: [redis-cli, -e, ping]
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            tcpSocket:
              port: redis
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
            limits:
              memory: 512Mi
          securityContext: &locked_down
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
        # Rebuilds the node if it has lost data, and ends when all nodes vote. Until then the pod is not ready, so
        # neither an update nor a drain stops another node.
        - name: rebuild
          image: everlock:0.11.0
          args: [cluster, repair, --wait, 1h]
          envFrom:
            - configMapRef:
                name: everlock-nodes
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
            limits:
              memory: 256Mi
          securityContext: *locked_down
          volumeMounts:
            - name: secrets
              mountPath: /secrets
              readOnly: true
      containers:
        # A pod needs one ordinary container.
        - name: pause
          image: registry.k8s.io/pause:3.10
          resources:
            requests:
              cpu: 1m
              memory: 4Mi
            limits:
              memory: 16Mi
          securityContext: *locked_down
      volumes:
        - name: secrets
          secret:
            secretName: everlock
            defaultMode: 0440
            items:
              - key: redis-password
                path: redis-password
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
