{{/* The pod template of the nodes. */}}
{{- define "ticketing.node" -}}
{{- $mounted := dict "root" . "secrets" (omit (include "ticketing.secrets" . | fromJson) "secrets") }}
metadata:
  labels: {{ include "ticketing.labels" . }}
  {{- with .Values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "ticketing.pod" . | nindent 2 }}
  terminationGracePeriodSeconds: 10
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{ include "ticketing.labels" . }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{ include "ticketing.labels" . }}
  containers:
    - name: server
      {{- include "ticketing.container" . | nindent 6 }}
      {{- with .Values.settings }}
      {{- /* Flags, because the server rejects an unknown flag but ignores an unknown variable. $$ is a literal $. */}}
      args:
        {{- range $name, $value := . }}
        {{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
        {{- if not (kindIs "invalid" $value) }}
        - {{ printf "--%s=%v" $name $value | replace "$" "$$" | quote }}
        {{- end }}
        {{- end }}
      {{- end }}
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
        {{- include "ticketing.env" $mounted | trim | nindent 8 }}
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
        # drain stopped the next pod within that time, the cluster would lose its quorum.
        initialDelaySeconds: 35
        periodSeconds: 2
        timeoutSeconds: 2
      # `kubectl describe pod` then shows why the server exited.
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - { name: data, mountPath: /var/lib/ticketing }
        {{- include "ticketing.mounts" $mounted | trim | nindent 8 }}
  volumes:
    {{- include "ticketing.volumes" $mounted | trim | nindent 4 }}
{{- end }}

{{/* Changes exactly if an upgrade restarts the nodes. */}}
{{- define "ticketing.checksum" -}}
{{ include "ticketing.node" . | fromYaml | toJson | sha256sum }}
{{- end }}
