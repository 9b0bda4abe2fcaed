# A cluster of three nodes, each with a disk and on a machine of its own. docs/install.md says how to
# start it. Clients in any namespace connect to all of:
#
#   ticketing-0.ticketing.ticketing.svc:5225
#   ticketing-1.ticketing.ticketing.svc:5225
#   ticketing-2.ticketing.ticketing.svc:5225

apiVersion: v1
kind: Namespace
metadata:
  name: ticketing
  labels: { pod-security.kubernetes.io/enforce: restricted }
---
# The list of all nodes, for the nodes and for `init`. The names stay while the addresses change.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ticketing
  namespace: ticketing
data:
  TICKETING_CLUSTER: >-
    ticketing-0=ticketing-0.ticketing.ticketing.svc:5235@ticketing-0.ticketing.ticketing.svc:5225,ticketing-1=ticketing-1.ticketing.ticketing.svc:5235@ticketing-1.ticketing.ticketing.svc:5225,ticketing-2=ticketing-2.ticketing.ticketing.svc:5235@ticketing-2.ticketing.ticketing.svc:5225
  TICKETING_CLIENT_SECRET_FILE: /etc/ticketing/secrets/client-secret
  TICKETING_PEER_SECRET_FILE: /etc/ticketing/secrets/peer-secret
---
# Gives each node its name. A service that spreads connections is of no use: only one node grants.
apiVersion: v1
kind: Service
metadata:
  name: ticketing
  namespace: ticketing
  labels: { app.kubernetes.io/name: ticketing }
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ticketing }
  ports:
    - { name: clients, port: 5225 }
    - { name: peers, port: 5235 }
    - { name: admin, port: 9225 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
  namespace: ticketing
  labels: { app.kubernetes.io/name: ticketing }
spec:
  replicas: 3
  serviceName: ticketing
  # Together, as none is ready without the others. An update still goes from node to node.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: ticketing }
  template:
    metadata:
      labels: { app.kubernetes.io/name: ticketing }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: ticketing }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: ticketing }
      containers:
        - name: server
          image: ticketing
          envFrom:
            - configMapRef: { name: ticketing }
          env:
            - name: TICKETING_SLOT
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: TICKETING_PEER_LISTEN, value: "0.0.0.0:5235" }
            # For the probes, and for Prometheus. It asks for no secret: see the NetworkPolicy.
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
            # A new pod has a new address, and DNS commonly tells the old one for 30 seconds more. If an
            # update or a drain took the next pod by then, no majority would find each other.
            initialDelaySeconds: 35
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: { cpu: 250m, memory: 128Mi }
            # The default --max-* limits follow from this one: see docs/sizing.md.
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/ticketing }
            - { name: secrets, mountPath: /etc/ticketing/secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: ticketing, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
---
# Two of three must live, whatever is drained.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ticketing
  namespace: ticketing
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: ticketing }
---
# Clients from everywhere, peers from the cluster alone, and the admin address for monitoring.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ticketing
  namespace: ticketing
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
            matchLabels: { kubernetes.io/metadata.name: monitoring }
