{{- /* Rejects an upgrade that would interrupt a running cluster. `helm template` skips these checks. */}}
{{- $namespace := .Release.Namespace }}
{{- with $running := lookup "apps/v1" "StatefulSet" $namespace "ticketing" }}

{{- /* A node that its clients cannot use is still ready, so the rollout would not stop at these mistakes. */}}
{{- $wanted := include "ticketing.secrets" $ | fromJson }}
{{- $generated := include "ticketing.generatedSecret" $ }}
{{- range dig "spec" "template" "spec" "volumes" list $running }}
  {{- if has .name (list "secrets" "tls" "client-ca" "peer-tls" "tenants" "admin") }}
    {{- if and (ne .name "secrets") (not (hasKey $wanted .name)) }}
      {{- fail (printf "this upgrade would remove the %s Secret from a running cluster: pass --reset-then-reuse-values, or first run `kubectl delete statefulset ticketing --cascade=orphan` if you mean to remove it" .name) }}
    {{- end }}
    {{- $oldName := dig "secret" "secretName" $generated . }}
    {{- $newName := dig .name "name" $generated $wanted }}
    {{- $old := lookup "v1" "Secret" $namespace $oldName | dig "data" dict }}
    {{- $new := lookup "v1" "Secret" $namespace $newName | dig "data" dict }}

    {{- range $key := eq .name "secrets" | ternary (list "client-secret" "peer-secret") list }}
      {{- if and (get $old $key) (get $new $key) }}
        {{- $lines := include "ticketing.lines" (get $new $key) | fromJsonArray }}
        {{- $isShared := false }}
        {{- range include "ticketing.lines" (get $old $key) | fromJsonArray }}
          {{- $isShared = or $isShared (has . $lines) }}
        {{- end }}
        {{- if not $isShared }}
          {{- fail (printf "Secret %s lacks the %s that the running cluster has in Secret %s: copy it, and then rotate it (%s#secret-rotation)" $newName $key $oldName $.Chart.Home) }}
        {{- end }}
      {{- end }}
    {{- end }}

    {{- if and (eq .name "tls") (get $old "tls.crt") (get $new "tls.crt") }}
      {{- $before := include "ticketing.certificate" (get $old "tls.crt") }}
      {{- $after := include "ticketing.certificate" (get $new "tls.crt") }}
      {{- range $host, $pattern := dict "locks" `(locks|\*)` "*.ticketing" `\.ticketing` }}
        {{- $pattern = printf `%s\.%s\.svc` $pattern $namespace }}
        {{- if and (regexMatch $pattern $before) (not (regexMatch $pattern $after)) }}
          {{- fail (printf "the certificate in Secret %s is not for %s.%s.svc, unlike the one in use: issue it for that name too" $newName $host $namespace) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* The chart cannot query the members, and a member can be unready. The deleted claim is the operator's confirmation. */}}
{{- $replicas := min $running.spec.replicas $.Values.replicas | int }}
{{- range untilStep $replicas (int $running.spec.replicas) 1 }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-ticketing-%d" .) }}
  {{- $isReady := include "ticketing.isReady" (lookup "v1" "Pod" $namespace (printf "ticketing-%d" .)) }}
  {{- if or $isReady (and $claim (not $claim.metadata.deletionTimestamp)) }}
    {{- fail (printf "ticketing-%d may still be a member: remove it with `ticketing-server resize` and delete its claim before you lower replicas (%s#resizing)" . $.Chart.Home) }}
  {{- end }}
{{- end }}

{{- /* A StatefulSet restarts its last pod first, even if another one is down. */}}
{{- if ne (dig "metadata" "annotations" "checksum/template" "" $running) (include "ticketing.checksum" $) }}
  {{- $ready := list }}
  {{- range until $replicas }}
    {{- if include "ticketing.isReady" (lookup "v1" "Pod" $namespace (printf "ticketing-%d" .)) }}
      {{- $ready = append $ready . }}
    {{- end }}
  {{- end }}
  {{- if and (eq (len $ready) (div $replicas 2 | add1 | int)) (has (sub $replicas 1 | int) $ready) }}
    {{- fail (printf "only %d of %d pods are ready, so restarting ticketing-%d would lose the quorum: first repair the other pods (%s#failed-upgrades), or delete that pod to accept an outage" (len $ready) $replicas (sub $replicas 1) $.Chart.Home) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* Takes a pod. */}}
{{- define "ticketing.isReady" }}
{{- range dig "status" "conditions" list . }}{{ if and (eq .type "Ready") (eq .status "True") }}true{{ end }}{{ end }}
{{- end }}

{{- /* Takes a value of a Secret, and returns its lines as JSON. */}}
{{- define "ticketing.lines" }}
{{- regexSplit `\s*\n\s*` (b64dec . | trimPrefix "\ufeff" | trim) -1 | toJson }}
{{- end }}

{{- /* Takes a value of a Secret, and returns its first certificate as DER, in which the names are plain text. */}}
{{- define "ticketing.certificate" }}
{{- regexFind `BEGIN CERTIFICATE-----[^-]*` (b64dec .) | trimPrefix "BEGIN CERTIFICATE-----" | nospace | b64dec }}
{{- end }}
