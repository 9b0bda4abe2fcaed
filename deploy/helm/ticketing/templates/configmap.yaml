{{- $members := list }}
{{- range until (int .Values.replicas) }}
  {{- $host := printf "ticketing-%d.ticketing.%s.svc" . $.Release.Namespace }}
  {{- $members = append $members (printf "ticketing-%d=%s:5235@%s:5225" . $host $host) }}
{{- end }}
# The member list is outside the pod template, so a resize restarts no node. All other settings that can vary
# are inside it, so a value that keeps a node from starting stops the rollout at one pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ticketing
  {{- include "ticketing.metadata" . | nindent 2 }}
data:
  TICKETING_CLUSTER: {{ join "," $members }}
  TICKETING_CLIENT_SECRET_FILE: /etc/ticketing/secrets/client-secret
  TICKETING_PEER_SECRET_FILE: /etc/ticketing/secrets/peer-secret
  # An updated Secret takes effect without a restart, unless it is mounted with subPath.
  TICKETING_AUTO_RELOAD: "true"
