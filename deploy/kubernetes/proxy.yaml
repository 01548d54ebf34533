# The proxy, with any number of replicas. It stores no data. The Secret `everlock` has the secrets that
# sign API keys:
#
#   openssl rand -hex 32 >secrets
#   kubectl create secret generic everlock --from-file=api-key-secrets=secrets
#
# New nodes grant no locks for five minutes. At the first start no lock is held, so end the wait:
#
#   kubectl exec deployment/everlock -- /usr/local/bin/everlock cluster resume
apiVersion: v1
kind: ConfigMap
metadata:
  name: everlock
data:
  EVERLOCK_NODES: "\
    redis://everlock-node-0.everlock-node,\
    redis://everlock-node-1.everlock-node,\
    redis://everlock-node-2.everlock-node,\
    redis://everlock-node-3.everlock-node,\
    redis://everlock-node-4.everlock-node"
  EVERLOCK_AUTH: keys
  EVERLOCK_API_KEY_SECRET_FILE: /secrets/api-key-secrets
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
        # Initialises new nodes. Nodes that have all lost their data look like new ones, so --unattended
        # lets them wait until earlier leases have ended. Add --max-lease and --recovery-wait if you use
        # others than 5 minutes, also after `cluster set`.
        - name: init
          image: everlock:0.1.0
          args: [cluster, init, --unattended, --wait, 5m]
          envFrom:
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
      containers:
        - name: everlock
          image: everlock:0.1.0
          args: [serve, --listen, "0.0.0.0:8080"]
          envFrom:
            - configMapRef:
                name: everlock
          ports:
            - name: http
              containerPort: 8080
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
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
            limits:
              memory: 256Mi
          securityContext: *locked_down
          volumeMounts:
            - name: secrets
              mountPath: /secrets
              readOnly: true
      volumes:
        - name: secrets
          secret:
            secretName: everlock
            defaultMode: 0440
