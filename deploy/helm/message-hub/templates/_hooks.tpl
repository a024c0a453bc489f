{{- /*
The pod of a hook: it runs the file `script` with a node's settings and files, and with the variables of the Secret `secret`.
Argo CD runs the upgrade check before the first sync, too, so it must start without the release's other resources.
*/ -}}
{{- define "message-hub.hookPod" -}}
{{- $root := .root -}}
restartPolicy: Never
{{ include "message-hub.pod" $root }}
{{ include "message-hub.nodeAffinity" $root }}
containers:
  - name: check
    {{- include "message-hub.container" $root | nindent 4 }}
    # Only the image's own user may enter its working directory.
    workingDir: /
    command:
      - sh
      - -c
      - |
        {{- $root.Files.Get "files/token.sh" | trim | nindent 8 }}
        {{- $root.Files.Get .script | trim | nindent 8 }}
      - check
    args: {{- toYaml .args | nindent 6 }}
    env:
      {{- include "message-hub.env" $root | nindent 6 }}
      {{- with .env }}
      {{- . | nindent 6 }}
      {{- end }}
    envFrom:
      - secretRef: { name: {{ .secret }}, optional: true }
    resources:
      requests: { cpu: 100m, memory: 128Mi }
      limits: { cpu: 250m, memory: 128Mi }
    volumeMounts: {{- include "message-hub.mounts" $root | nindent 6 }}
volumes:
  - { name: data, emptyDir: {} }
  {{- range include "message-hub.volumes" $root | fromYamlArray }}
  {{- range $source := concat (list .) (dig "projected" "sources" list .) }}
  {{- with or $source.secret $source.configMap }}{{ $_ := set . "optional" true }}{{ end }}
  {{- end }}
  {{- if .persistentVolumeClaim }}
  # A node may hold this claim on another machine.
  - { name: {{ .name }}, emptyDir: {} }
  {{- else }}
  - {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end -}}

{{- define "message-hub.hookLabels" -}}
{{- $own := include "message-hub.checkSelector" . | printf "%s\nsidecar.istio.io/inject: \"false\"" -}}
{{ include "message-hub.podLabels" (dict "root" . "own" $own) }}
{{- end -}}

{{- /* What the upgrade check needs to know beside a node's settings. */ -}}
{{- define "message-hub.checkEnv" -}}
{{- $name := include "message-hub.name" . -}}
- name: NEXT_POD
  value: {{ include "message-hub.host" (dict "pod" (printf "%s-%d" $name (int .Values.replicas)) "root" .) }}
{{- with .Values.recover }}
- { name: RECOVER, value: {{ . }} }
{{- end }}
{{- if include "message-hub.keyIsUnstable" . }}
- name: KEY_TO_BE_REPLACED
  valueFrom: { secretKeyRef: { name: {{ $name }}, key: SECRET_KEY, optional: true } }
{{- end }}
{{- end -}}
