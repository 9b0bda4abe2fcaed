{{- /* Rejects an upgrade that would interrupt a running cluster. `helm template` skips these checks. */}}
{{- $namespace := .Release.Namespace }}
{{- with $running := lookup "apps/v1" "StatefulSet" $namespace "ticketing" }}

{{- /* A node that its clients cannot use is still ready, so the rollout would not stop at these mistakes. */}}
{{- $wanted := include "ticketing.secrets" $ | fromJson }}
{{- $generated := include "ticketing.generatedSecret" $ }}
{{- /* The first pod is updated last, so a failed upgrade has not changed it. */}}
{{- $volumes := lookup "v1" "Pod" $namespace "ticketing-0" | dig "spec" "volumes" (dig "spec" "template" "spec" "volumes" list $running) }}
{{- $mounted := list }}
{{- range $volumes }}{{ $mounted = append $mounted .name }}{{ end }}
{{- range $name, $cause := dict "tls" "its clients could no longer connect" "peer-tls" "the updated pods could not reach the others" }}
  {{- /* checks.yaml reports a Secret without a key. */}}
  {{- if and (hasKey $wanted $name) (not (has $name $mounted))
    (lookup "v1" "Secret" $namespace (dig $name "name" "" $wanted) | dig "data" "tls.key" "") }}
    {{- fail (printf "this upgrade would add the %s Secret to a running cluster, and %s: enabling TLS needs a planned outage (%s#values)" $name $cause $.Chart.Home) }}
  {{- end }}
{{- end }}
{{- range $volumes }}
  {{- if has .name (list "secrets" "tls" "client-ca" "peer-tls" "tenants" "admin") }}
    {{- /* A client CA without tenants protects nothing, and checks.yaml rejects it. */}}
    {{- $isUnused := and (eq .name "client-ca") (not (has "tenants" $mounted)) }}
    {{- if and (ne .name "secrets") (not $isUnused) (not (hasKey $wanted .name)) }}
      {{- fail (printf "this upgrade would remove the %s Secret from a running cluster: pass --reset-then-reuse-values, or first run `kubectl delete statefulset ticketing --cascade=orphan` if you mean to remove it" .name) }}
    {{- end }}
    {{- $oldName := dig "secret" "secretName" $generated . }}
    {{- $newName := dig .name "name" $generated $wanted }}
    {{- $old := lookup "v1" "Secret" $namespace $oldName | dig "data" dict }}
    {{- $new := lookup "v1" "Secret" $namespace $newName | dig "data" dict }}

    {{- range $key := eq .name "secrets" | ternary (list "client-secret" "peer-secret") list }}
      {{- if and (get $old $key) (get $new $key) }}
        {{- $lines := include "ticketing.lines" (get $new $key) | fromJsonArray }}
        {{- range include "ticketing.lines" (get $old $key) | fromJsonArray }}
          {{- if not (or (hasPrefix "#" .) (has . $lines)) }}
            {{- fail (printf "Secret %s lacks the %s that the running cluster has in Secret %s: copy it, and then rotate it (%s#secret-rotation)" $newName $key $oldName $.Chart.Home) }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}

    {{- if and (eq .name "tls") (get $old "tls.crt") (get $new "tls.crt") }}
      {{- $before := include "ticketing.certificate" (get $old "tls.crt") }}
      {{- $after := include "ticketing.certificate" (get $new "tls.crt") }}
      {{- $hosts := list "locks" }}
      {{- range until (int $.Values.replicas) }}{{ $hosts = append $hosts (printf "ticketing-%d.ticketing" .) }}{{ end }}
      {{- range $host := $hosts }}
        {{- $name := printf "%s.%s.svc" $host $namespace }}
        {{- if and (include "ticketing.covers" (list $before $name)) (not (include "ticketing.covers" (list $after $name))) }}
          {{- fail (printf "the certificate in Secret %s is not for %s.%s.svc, unlike the one in use: issue it for that name too" $newName $host $namespace) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* The chart cannot query the members, and a member can be unready. The annotation is the operator's confirmation. */}}
{{- $replicas := min $running.spec.replicas $.Values.replicas | int }}
{{- range untilStep $replicas (int $running.spec.replicas) 1 }}
  {{- $hasVolume := include "ticketing.hasVolume" (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-ticketing-%d" .)) }}
  {{- $pod := lookup "v1" "Pod" $namespace (printf "ticketing-%d" .) }}
  {{- if or $hasVolume (and $pod (not (dig "metadata" "annotations" "removed" "" $pod))) }}
    {{- fail (printf "ticketing-%d may still be a member: keep replicas=5, or remove it with `ticketing-server resize`, annotate its pod and delete its claim before you lower replicas (%s#resizing)" . $.Chart.Home) }}
  {{- end }}
{{- end }}

{{- /* A StatefulSet restarts its last pod first, even if another one is down. */}}
{{- $isRolling := ne (dig "spec" "updateStrategy" "type" "" $running) "OnDelete" }}
{{- if and $isRolling (ne (dig "metadata" "annotations" "checksum/template" "" $running) (include "ticketing.checksum" $)) }}
  {{- if dig "spec" "updateStrategy" "rollingUpdate" "partition" 0 $running }}
    {{- fail (printf "the rollout is paused, so this upgrade would not reach the pods: roll back and set the partition to 0 (%s#failed-upgrades)" $.Chart.Home) }}
  {{- end }}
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

{{- /* Takes a value of a Secret, in UTF-8 or UTF-16, and returns its lines as JSON. */}}
{{- define "ticketing.lines" }}
{{- regexSplit `\s*\n\s*` (b64dec . | replace "\x00" "" | replace "\xfe" "" | replace "\xff" "" | trimPrefix "\ufeff" | trim) -1 | toJson }}
{{- end }}

{{- /* Takes a value of a Secret, and returns its first certificate as DER, in which the names are plain text. */}}
{{- define "ticketing.certificate" }}
{{- regexFind `CERTIFICATE-----[^-]*` (b64dec .) | trimPrefix "CERTIFICATE-----" | nospace | b64dec }}
{{- end }}

{{- /* Takes a certificate and a host. In DER, a DNS name is the byte 0x82, its length and its text. */}}
{{- define "ticketing.covers" }}
{{- range list (last .) (regexReplaceAll `^[^.]+` (last .) "*") }}{{ if contains (printf "\x82%c%s" (len .) .) (first $) }}true{{ end }}{{ end }}
{{- end }}
