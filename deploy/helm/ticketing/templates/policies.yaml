# Preserves a quorum during drains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ticketing
  {{- include "ticketing.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "ticketing.labels" . }}
---
# Allows clients from anywhere, peers from this namespace, and admin requests from the monitoring namespace.
# The runbooks use `kubectl exec`, which reaches the admin port on loopback.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ticketing
  {{- include "ticketing.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ include "ticketing.labels" . }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: clients }]
    - ports: [{ port: peers }]
      from: [{ podSelector: {} }]
    - ports: [{ port: admin }]
      from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ quote .Values.monitoring.namespace }} }
