{{- $name := include "message-hub.name" . }}
{{- $secret := include "message-hub.secretName" . }}
{{- $url := printf "%s://%s.%s.svc:%d" (include "message-hub.scheme" .) $name .Release.Namespace (int .Values.service.port) }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  # A sidecar of a service mesh would keep the pod from finishing.
  labels: {{- include "message-hub.hookLabels" . | nindent 4 }}
  annotations:
    linkerd.io/inject: disabled
    helm.sh/hook: test
    # The pod stays until the next test, because `helm test --logs` reads it after its end.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  activeDeadlineSeconds: 240
  {{- include "message-hub.hookPod" (dict "root" . "script" "files/test.sh" "args" (list $url) "secret" $secret) | nindent 2 }}
