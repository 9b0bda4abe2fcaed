# See docs/kubernetes.md. Resource names are fixed, so each cluster needs its own namespace.

# Required, for example registry.example.com/ticketing:1.
image: ""
imagePullSecrets: []

# Initializes a new cluster, which is ready after 250 seconds. This asserts that no client holds a lock from an
# earlier cluster. Turn it off once the cluster is ready.
bootstrap: false

# 3 or 5, each on its own machine. To change it on a running cluster, follow the resizing runbook.
replicas: 3

# A Secret with the keys client-secret and peer-secret. By default, the chart generates one at installation.
# Required with `helm template` and GitOps tools.
existingSecret: ""

tls:
  # A Secret with tls.crt and tls.key, for locks.NAMESPACE.svc and *.ticketing.NAMESPACE.svc. Enables client TLS.
  serverSecret: ""
  # A Secret with ca.crt, which verifies client certificates.
  clientCASecret: ""
  # A Secret with tls.crt, tls.key and ca.crt, for *.ticketing.NAMESPACE.svc. Enables mutual TLS between nodes.
  peerSecret: ""

# A Secret with tenants.toml and the files that it names. Requires adminSecret.
tenantsSecret: ""

# A Secret with the keys username and password, which the admin API then requires.
adminSecret: ""

# Server flags without the dashes, such as `max-hold: 3600`: max-*, log-*, event-log*, history, threads,
# place-grace and peer-round-trip.
settings: {}

# Kubernetes does not allow changing these after installation.
storage:
  size: 1Gi
  # Empty selects the default class.
  className: ""

# The server derives its default limits from the memory limit: see docs/sizing.md.
resources:
  requests: { cpu: 250m, memory: 128Mi }
  limits: { memory: 1Gi }

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

monitoring:
  # The network policy admits only this namespace to the admin port.
  namespace: monitoring
  # Requires the Prometheus Operator. It includes an alert that fires if no pod is running.
  serviceMonitor: false
  # Requires the Prometheus Operator. The rules cover every cluster, so enable them in one release.
  alerts: false
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard: false
  # Labels for these three resources, such as `release: kube-prometheus-stack`.
  labels: {}
