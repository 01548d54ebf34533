# Two small Redis servers, which make three with the one that you have. They keep nothing on a disk, since clients
# give a server that comes back empty the held locks. docs/guides/deploy.md has the steps, and the Secret that this
# file needs.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: everlock-redis
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: everlock-redis
  policyTypes: [Ingress]
  ingress:
    - from:
        # All pods of this namespace.
        - podSelector: {}
      ports:
        - port: 6380
---
apiVersion: v1
kind: Service
metadata:
  name: everlock-redis
  labels:
    app.kubernetes.io/name: everlock-redis
spec:
  # Clients connect to each server by its name, such as everlock-redis-0.everlock-redis. They must reach it before it
  # is ready, so that they can rebuild it.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: everlock-redis
  ports:
    - name: redis
      port: 6380
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: everlock-redis
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: everlock-redis
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: everlock-redis
  labels:
    app.kubernetes.io/name: everlock-redis
spec:
  serviceName: everlock-redis
  replicas: 2
  # They start together. An update still restarts one at a time, and waits until it is ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: everlock-redis
  template:
    metadata:
      labels:
        app.kubernetes.io/name: everlock-redis
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        seccompProfile:
          type: RuntimeDefault
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: topology.kubernetes.io/zone
                    operator: NotIn
                    values: [ZONE-OF-YOUR-REDIS]
        podAntiAffinity:
          # With fewer than three zones, a pod stays pending. Then remove nodeAffinity and the rule for the zone: the
          # failure of a zone can then stop all locks.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: topology.kubernetes.io/zone
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: everlock-redis
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: everlock-redis
      containers:
        - name: redis
          image: redis:8.12-alpine
          env:
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef:
                  name: everlock-redis
                  key: password
          args:
            - redis-server
            - --port
            - "6380"
            - --requirepass
            - $(REDISCLI_AUTH)
            - --save
            - ""
            - --appendonly
            - "no"
            # A full server refuses new locks instead of being killed.
            - --maxmemory
            - 100mb
            - --maxmemory-policy
            - noeviction
          ports:
            - name: redis
              containerPort: 6380
          readinessProbe:
            exec:
              command: [redis-cli, -e, -p, "6380", ping]
            # Clients rebuild an empty server in this time, and neither an update nor a drain stops the other one.
            initialDelaySeconds: 120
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
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 192Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
