{{- $labels := merge (include "ticketing.labels" . | fromYaml) (.Values.monitoring.labels | default dict) }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: ticketing
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{ include "ticketing.labels" . }}
  endpoints:
    - port: admin
      interval: 10s
      {{- with .Values.adminSecret }}
      basicAuth:
        username: { name: {{ quote . }}, key: username }
        password: { name: {{ quote . }}, key: password }
      {{- end }}
      # The alerts need one job per cluster, and an instance that survives a change of the pod's IP.
      relabelings:
        - { action: replace, targetLabel: job, replacement: ticketing-{{ .Release.Namespace }} }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
# Prometheus has no target for a pod that is pending or gone. If that applies to all, the shared rules have no data.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ticketing-targets
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  groups:
    - name: ticketing-targets
      rules:
        - alert: TicketingNoLeader
          expr: absent(up{job="ticketing-{{ .Release.Namespace }}"})
          for: 2m
          labels: { severity: critical }
          annotations:
            summary: No server is granting locks
            description: Prometheus finds no running pod in namespace {{ .Release.Namespace }}.
            runbook_url: https://github.com/ticketing-lock/ticketing/blob/main/docs/alerts.md#ticketingnoleader
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- $stuck := printf "hold_age_seconds > %d" (.Values.monitoring.stuckJobSeconds | default 3600 | int) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ticketing
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec: {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing: use the packaged chart" | replace "hold_age_seconds > 3600" $stuck | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ticketing-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ merge (dict) $labels (dict "grafana_dashboard" "1") | toJson }}
data:
  ticketing.json: {{ .Files.Get "files/grafana-dashboard.json" | required "files/grafana-dashboard.json is missing: use the packaged chart" | mustFromJson | toJson | quote }}
{{- end }}
