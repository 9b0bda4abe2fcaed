{{- if not .Values.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace "ticketing" }}
apiVersion: v1
kind: Secret
metadata:
  name: ticketing
  {{- include "ticketing.metadata" . | nindent 2 }}
  # Clients still have the secret after an uninstall.
  annotations: { helm.sh/resource-policy: keep }
# The API server rejects a change, which would lock out the clients.
immutable: true
data:
  {{- if $existing }}
  {{- toYaml $existing.data | nindent 2 }}
  {{- else }}
  client-secret: {{ randAlphaNum 48 | b64enc }}
  peer-secret: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
{{- end }}
