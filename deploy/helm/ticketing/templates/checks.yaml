{{- /* Rejects a release before Helm changes anything. `helm template` skips the checks that use `lookup`. */}}
{{- $namespace := .Release.Namespace }}

{{- if and .Values.tenantsSecret (not .Values.adminSecret) }}
  {{- fail "tenantsSecret requires adminSecret, because an open admin API would bypass the tenants' rights" }}
{{- end }}
{{- if and .Values.tls.clientCASecret (not .Values.tls.serverSecret) }}
  {{- fail "tls.clientCASecret requires tls.serverSecret" }}
{{- end }}
{{- if and .Values.tls.clientCASecret (not .Values.tenantsSecret) }}
  {{- fail "tls.clientCASecret requires tenantsSecret, because a client may omit its certificate unless its credential sets certificate_san" }}
{{- end }}
{{- if hasKey (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
  {{- fail "podLabels cannot set app.kubernetes.io/name, because that label selects the nodes: remove it" }}
{{- end }}

{{- /* A starved node is ready at times, so the rollout would reach all nodes. */}}
{{- $limits := .Values.resources | default dict | dig "limits" dict | default dict }}
{{- if regexMatch `^(\d{1,2}m|0?\.0\d*)$` (get $limits "cpu" | toString) }}
  {{- fail "resources.limits.cpu is below 100m, where throttled nodes lose the quorum: remove the limit" }}
{{- end }}
{{- if regexMatch `^(\d{1,2}|1[01]\d|12[0-7])Mi?$` (get $limits "memory" | toString) }}
  {{- fail "resources.limits.memory is below 128Mi, where the nodes reject most connections: raise it" }}
{{- end }}

{{- if include "ticketing.online" . }}
  {{- range $directory, $wanted := include "ticketing.secrets" . | fromJson }}
    {{- $secret := lookup "v1" "Secret" $namespace $wanted.name }}
    {{- if not $secret }}
      {{- fail (printf "Secret %s does not exist in namespace %s: create it first" $wanted.name $namespace) }}
    {{- end }}
    {{- $keys := keys $wanted.files | sortAlpha }}
    {{- if and (eq $directory "admin") $.Values.monitoring.serviceMonitor }}
      {{- $keys = append $keys "username" }}
    {{- end }}
    {{- range $keys }}
      {{- if not (dig "data" . "" $secret) }}
        {{- fail (printf "Secret %s has no key %s: it needs %s" $wanted.name . (join ", " $keys)) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- else if not .Values.existingSecret }}
  {{- fail "set existingSecret, or use --dry-run=server: without access to the cluster, every rendering would generate new secrets" }}
{{- end }}

{{- $running := lookup "apps/v1" "StatefulSet" $namespace "ticketing" }}
{{- $hasVolume := lookup "v1" "PersistentVolumeClaim" $namespace "data-ticketing-0" }}
{{- if and (or $running $hasVolume) (not .Values.existingSecret) (not (lookup "v1" "Secret" $namespace "ticketing")) }}
  {{- fail "Secret ticketing is missing, and a new one would lock out the cluster's clients: restore it, or set existingSecret" }}
{{- end }}
{{- if and .Release.IsInstall .Values.bootstrap (not $hasVolume) (include "ticketing.initialized" .) }}
  {{- fail (printf "this namespace had a cluster, and its volumes are gone. If no client holds one of its locks, run `kubectl delete configmap ticketing-initialized --namespace %s` and install again" $namespace) }}
{{- end }}
{{- range untilStep (int .Values.replicas) 5 1 }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-ticketing-%d" .) }}
  {{- if and (not $running) (include "ticketing.hasVolume" $claim) }}
    {{- fail (printf "ticketing-%d has a volume, so the cluster may have five members: set replicas=5" .) }}
  {{- end }}
{{- end }}
