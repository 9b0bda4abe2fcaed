{{- /* Rejects a release before Helm changes anything. `helm template` skips the checks that use `lookup`. */}}
{{- $namespace := .Release.Namespace }}

{{- if and .Values.tenantsSecret (not .Values.adminSecret) }}
  {{- fail "tenantsSecret requires adminSecret, because an open admin API would bypass the tenants' rights" }}
{{- end }}
{{- if and .Values.tls.clientCASecret (not .Values.tls.serverSecret) }}
  {{- fail "tls.clientCASecret requires tls.serverSecret" }}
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
  {{- fail "set existingSecret: without access to the cluster, every rendering would generate new secrets" }}
{{- end }}

{{- $running := lookup "apps/v1" "StatefulSet" $namespace "ticketing" }}
{{- $hasVolume := lookup "v1" "PersistentVolumeClaim" $namespace "data-ticketing-0" }}
{{- if and (or $running $hasVolume) (not .Values.existingSecret) (not (lookup "v1" "Secret" $namespace "ticketing")) }}
  {{- fail "Secret ticketing is missing, and a new one would lock out the cluster's clients: restore it, or set existingSecret" }}
{{- end }}
{{- if and .Release.IsInstall .Values.bootstrap (not $hasVolume) (include "ticketing.initialized" .) }}
  {{- fail (printf "this namespace had a cluster, and its volumes are gone. If no client holds one of its locks, run `kubectl delete configmap ticketing-initialized --namespace %s` and install again" $namespace) }}
{{- end }}

{{- with $running }}
  {{- $wanted := include "ticketing.secrets" $ | fromJson }}
  {{- range dig "spec" "template" "spec" "volumes" list . }}
    {{- if and (has .name (list "tls" "client-ca" "peer-tls" "tenants" "admin")) (not (hasKey $wanted .name)) }}
      {{- fail (printf "this upgrade would remove the %s Secret from a running cluster: pass --reset-then-reuse-values, or first run `kubectl delete statefulset ticketing --cascade=orphan` if you mean to remove it" .name) }}
    {{- end }}
  {{- end }}
  {{- $replicas := int .spec.replicas }}
  {{- $ready := list }}
  {{- range $ordinal := until $replicas }}
    {{- range lookup "v1" "Pod" $namespace (printf "ticketing-%d" $ordinal) | dig "status" "conditions" list }}
      {{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = append $ready $ordinal }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if lt (int $.Values.replicas) $replicas }}
    {{- if or (has 3 $ready) (has 4 $ready) }}
      {{- fail "ticketing-3 or ticketing-4 is still a member: run `ticketing-server resize` before you lower replicas" }}
    {{- end }}
  {{- /* A StatefulSet restarts its last pod first, even if another one is down. */}}
  {{- else if and (eq (len $ready) (div $replicas 2 | add1 | int)) (has (sub $replicas 1 | int) $ready) }}
    {{- fail (printf "only %d of %d pods are ready, so restarting ticketing-%d would lose the quorum: repair the other pods first, or delete that pod to accept an outage" (len $ready) $replicas (sub $replicas 1)) }}
  {{- end }}
{{- end }}
