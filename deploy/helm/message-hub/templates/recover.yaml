{{- if .Values.recover }}
{{- $name := include "message-hub.name" . }}
{{- if not (regexMatch (printf "^%s-[0-8]$" $name) .Values.recover) }}
{{- fail (printf "\n\nrecover: %s is no pod of this release. Name one such as %s-0.\n" .Values.recover $name) }}
{{- end }}
{{- $selector := dict "app.kubernetes.io/name" "message-hub-recover" "app.kubernetes.io/instance" .Release.Name }}
# Holds a stopped node's volume for `message-hub cluster recover`. A quota could refuse a bare pod while the nodes still stop.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-recover
  labels: {{- include "message-hub.labels" . | nindent 4 }}
spec:
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "message-hub.podLabels" (dict "root" . "own" (toYaml $selector)) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "message-hub.pod" . | nindent 6 }}
      {{- include "message-hub.nodeAffinity" . | nindent 6 }}
      containers:
        - name: recover
          {{- include "message-hub.container" . | nindent 10 }}
          command: [sh, -c, "trap exit TERM; while sleep 1; do :; done"]
          env: {{- include "message-hub.env" . | nindent 12 }}
          envFrom:
            - secretRef: { name: {{ include "message-hub.secretName" . }} }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts: {{- include "message-hub.mounts" . | nindent 12 }}
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-{{ .Values.recover }} }
        {{- include "message-hub.volumes" . | trim | nindent 8 }}
{{- end }}
