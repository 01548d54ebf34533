# The proxy, with any number of replicas. It stores no data. docs/guides/deploy.md has the steps, and the Secret
# that this file needs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: everlock
data:
  EVERLOCK_AUTH: keys
  EVERLOCK_API_KEY_SECRET_FILE: /secrets/api-key-secrets
  EVERLOCK_ADMIN_LISTEN: 0.0.0.0:9090
  EVERLOCK_ADMIN_TOKEN_FILE: /secrets/admin-token
  # Each may take 50 KiB. If you raise this, also raise the limit of memory below.
  EVERLOCK_MAX_WAITERS: "10000"
  # Limits for each identity on each proxy. By default, it may also fill a quarter of a node's maxmemory through each.
  # With 200 MB and three proxies, that is 90 new names a second. For more, give the nodes more memory. With more than
  # three proxies, set EVERLOCK_IDENTITY_MAX_STORED, so that their sum leaves room for other identities.
  EVERLOCK_IDENTITY_RATE: "2000"
  EVERLOCK_IDENTITY_MAX_WAITERS: "2500"
  # The proxy continues to serve until Kubernetes has removed its endpoint everywhere.
  EVERLOCK_DRAIN_DELAY: 5s
---
apiVersion: v1
kind: Service
metadata:
  name: everlock
  labels:
    app.kubernetes.io/name: everlock
spec:
  selector:
    app.kubernetes.io/name: everlock
  ports:
    - name: http
      port: 80
      targetPort: http
---
# The admin listener of each proxy, for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: everlock-admin
  labels:
    app.kubernetes.io/name: everlock
spec:
  clusterIP: None
  # The metrics of a proxy without a quorum matter most.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: everlock
  ports:
    - name: admin
      port: 9090
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: everlock
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: everlock
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: everlock
  labels:
    app.kubernetes.io/name: everlock
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: everlock
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: everlock
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Longer than --drain-delay and --drain-timeout.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: everlock
      initContainers:
        # Initialises new nodes. Nodes that have all lost their data look like new ones, so they
        # wait until earlier leases have ended. Add --max-lease and --recovery-wait if you use
        # others than 5 minutes, also after `cluster set`.
        - name: init
          image: everlock:0.11.0
          args: [cluster, init, --unattended, --wait, 5m]
          envFrom:
            - configMapRef:
                name: everlock-nodes
            - configMapRef:
                name: everlock
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
            limits:
              memory: 64Mi
          securityContext: &locked_down
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts: &secrets
            - name: secrets
              mountPath: /secrets
              readOnly: true
      containers:
        - name: everlock
          image: everlock:0.11.0
          args: [serve, --listen, "0.0.0.0:8080"]
          envFrom:
            - configMapRef:
                name: everlock-nodes
            - configMapRef:
                name: everlock
          ports:
            - name: http
              containerPort: 8080
            - name: admin
              containerPort: 9090
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 1
            failureThreshold: 30
          # Not /readyz: restarting a proxy does not help if nodes are down.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            httpGet:
              # Holders must reach a proxy while a single node waits.
              path: /readyz?for=holders
              port: http
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 768Mi
          securityContext: *locked_down
          volumeMounts: *secrets
      volumes:
        - name: secrets
          secret:
            secretName: everlock
            defaultMode: 0440
