{{- include "message-hub.checkSecret" . }}
{{- if not .Values.secret.existing }}
{{- $name := include "message-hub.name" . }}
{{- $isUnstable := include "message-hub.keyIsUnstable" . }}

{{- $inUse := dig "data" "SECRET_KEY" "" (lookup "v1" "Secret" .Release.Namespace $name) | b64dec }}
{{- $kept := dig "data" "SECRET_KEY" "" (lookup "v1" "Secret" .Release.Namespace (printf "%s-kept-key" $name)) | b64dec }}
{{- $data := dict "SECRET_KEY" (coalesce $inUse $kept (randAlphaNum 48) | b64enc) }}
{{- range $variable, $value := .Values.secret.values }}
{{- $_ := set $data $variable (b64enc $value) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "message-hub.labels" . | nindent 4 }}
{{- if $isUnstable }}
  annotations:
    # It has the only copy of the key.
    helm.sh/resource-policy: keep
# The next rendering has another key, which would lock restarted nodes out. Kubernetes must refuse it. Set secret.existing.
immutable: true
{{- end }}
type: Opaque
data: {{- toYaml $data | nindent 2 }}

{{- if not $isUnstable }}
---
# The volumes outlive an uninstallation, and are of no use without the key. The next installation takes it from here.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-kept-key
  labels: {{- include "message-hub.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
type: Opaque
data:
  SECRET_KEY: {{ $data.SECRET_KEY }}
{{- end }}

{{- if include "message-hub.checksUpgrades" . }}
---
# The new variables, for the upgrade check: the nodes' Secret still has the old ones when it runs.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-check
  labels: {{- include "message-hub.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
type: Opaque
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
