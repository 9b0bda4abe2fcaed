{{- if not .Values.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace "ticketing" }}
apiVersion: v1
kind: Secret
metadata:
  name: ticketing
  {{- include "ticketing.metadata" . | nindent 2 }}
  # Clients still have the secret after an uninstall.
  annotations: { helm.sh/resource-policy: keep }
# `helm template` cannot read the existing values and generates new ones, which the API server then rejects.
immutable: true
data:
  {{- if $existing }}
  {{- toYaml $existing.data | nindent 2 }}
  {{- else }}
  client-secret: {{ randAlphaNum 48 | b64enc }}
  peer-secret: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
{{- end }}
