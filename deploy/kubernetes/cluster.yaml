# Generated from deploy/helm/ticketing by deploy/helm/render.sh. See docs/operations/kubernetes.md for setup.
apiVersion: v1
kind: Namespace
metadata:
  name: ticketing
  labels: { pod-security.kubernetes.io/enforce: restricted }
---
# Allows clients from anywhere, peers from this namespace, and admin requests from the monitoring namespace.
# The runbooks use `kubectl exec`, which reaches the admin port on loopback.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ticketing
  namespace: "ticketing"
  labels: { app.kubernetes.io/name: ticketing }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: ticketing }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: clients }]
    - ports: [{ port: peers }]
      from: [{ podSelector: {} }]
    - ports: [{ port: admin }]
      from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: "monitoring" }
---
# Preserves a quorum during drains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ticketing
  namespace: "ticketing"
  labels: { app.kubernetes.io/name: ticketing }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: ticketing }
---
# The member list is outside the pod template, so a resize restarts no node. All other settings that can vary
# are inside it, so a value that keeps a node from starting stops the rollout at one pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ticketing
  namespace: "ticketing"
  labels: { app.kubernetes.io/name: ticketing }
data:
  TICKETING_CLUSTER: ticketing-0=ticketing-0.ticketing.ticketing.svc:5235@ticketing-0.ticketing.ticketing.svc:5225,ticketing-1=ticketing-1.ticketing.ticketing.svc:5235@ticketing-1.ticketing.ticketing.svc:5225,ticketing-2=ticketing-2.ticketing.ticketing.svc:5235@ticketing-2.ticketing.ticketing.svc:5225
  TICKETING_CLIENT_SECRET_FILE: /etc/ticketing/secrets/client-secret
  TICKETING_PEER_SECRET_FILE: /etc/ticketing/secrets/peer-secret
  # An updated Secret takes effect without a restart, unless it is mounted with subPath.
  TICKETING_AUTO_RELOAD: "true"
---
# The address for clients, which find the leader through any node: see docs/operations/load-balancer.md.
apiVersion: v1
kind: Service
metadata:
  name: locks
  namespace: "ticketing"
  labels: { app.kubernetes.io/name: ticketing }
  annotations:
    config.linkerd.io/opaque-ports: 5225,5235
spec:
  # A recreated pod can be the leader during its readiness delay, while DNS still has its old address. This Service
  # is then the only route to it. A client that is sent to a dead machine retries after 0.5 s.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ticketing }
  ports:
    - { name: clients, port: 5225, appProtocol: tcp }
---
# Headless, to give each node a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: ticketing
  namespace: "ticketing"
  labels: { app.kubernetes.io/name: ticketing }
  annotations:
    config.linkerd.io/opaque-ports: 5225,5235
spec:
  clusterIP: None
  # Nodes must resolve each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ticketing }
  ports:
    - { name: clients, port: 5225, appProtocol: tcp }
    - { name: peers, port: 5235, appProtocol: tcp }
    - { name: admin, port: 9225 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
  namespace: "ticketing"
  labels: { app.kubernetes.io/name: ticketing }
  annotations: { checksum/template: "952912f459e6552e4a6baf7b1b8d2b94b8cba6077fab490cec021a4db8773a31" }
spec:
  replicas: 3
  serviceName: ticketing
  # Start all pods at once, because none is ready without a quorum. Updates still roll one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: ticketing }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ticketing
      annotations:
        config.linkerd.io/opaque-ports: 5225,5235
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 10
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: ticketing
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: ticketing }
      containers:
        - name: server
          image: "ticketing"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          envFrom:
            - configMapRef: { name: ticketing }
          env:
            - name: TICKETING_SLOT
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: TICKETING_PEER_LISTEN, value: "0.0.0.0:5235" }
            # For the probes and Prometheus. The NetworkPolicy restricts access.
            - { name: TICKETING_ADMIN, value: "0.0.0.0:9225" }
            - { name: TICKETING_ADMIN_ALLOW_REMOTE, value: "true" }
            - { name: TICKETING_LOG_FORMAT, value: json }
          ports:
            - { name: clients, containerPort: 5225 }
            - { name: peers, containerPort: 5235 }
            - { name: admin, containerPort: 9225 }
          livenessProbe:
            httpGet: { path: /healthz, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            # A new pod has a new IP, and DNS commonly caches the old one for 30 seconds. If an update or a
            # drain stopped the next pod within that time, the cluster could lose its quorum.
            # minReadySeconds would delay only updates, because a disruption budget ignores it.
            initialDelaySeconds: 35
            periodSeconds: 2
            timeoutSeconds: 2
          # `kubectl describe pod` then shows why the server exited.
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 128Mi
          volumeMounts:
            - { name: data, mountPath: /var/lib/ticketing }
            - { name: secrets, mountPath: /etc/ticketing/secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: "ticketing", defaultMode: 0440 }
  volumeClaimTemplates:
    # Argo CD reports a difference unless the API server's defaults are stated. Any other change fails an upgrade.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        resources:
          requests: { storage: 1Gi }
