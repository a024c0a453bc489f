{{- if include "message-hub.checksUpgrades" . }}
{{- $name := include "message-hub.name" . }}
{{- $secret := .Values.secret.existing | default (printf "%s-check" $name) }}
{{- $hosts := list }}
{{- range until (int .Values.replicas) }}
{{- $hosts = append $hosts (include "message-hub.host" (dict "pod" (printf "%s-%d" $name .) "root" $)) }}
{{- end }}

{{- range $hook, $suffix := dict "pre-upgrade" "check" "pre-rollback" "rollback" }}
{{- $env := include "message-hub.checkEnv" $ | printf "- { name: HOOK, value: %s }\n%s" $hook }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $suffix }}
  labels: {{- include "message-hub.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # Ends before Helm's own timeout if the image cannot be pulled.
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      # A sidecar of a service mesh would keep the Job from finishing.
      labels: {{- include "message-hub.hookLabels" $ | nindent 8 }}
      annotations:
        linkerd.io/inject: disabled
    spec:
      {{- include "message-hub.hookPod" (dict "root" $ "script" "files/upgrade-check.sh" "args" $hosts "secret" $secret "env" $env) | nindent 6 }}
{{- end }}
{{- end }}
