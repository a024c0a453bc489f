{{- define "message-hub.name" -}}
{{- $name := .Values.nameOverride | default (contains "message-hub" .Release.Name | ternary .Release.Name (printf "%s-message-hub" .Release.Name)) -}}
{{- /* Room for the suffixes of pods and of the headless service. */ -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "message-hub.selector" -}}
app.kubernetes.io/name: message-hub
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "message-hub.labels" -}}
{{ include "message-hub.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{- /* A pod's `own` labels, as YAML, and the value `podLabels`. That replaces none of them, because selectors rely on them. */ -}}
{{- define "message-hub.podLabels" -}}
{{ .own }}
{{- range $name, $value := .root.Values.podLabels }}
{{- if not (hasKey (fromYaml $.own) $name) }}
{{ quote $name }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* The host name of a pod, which stays the same when its address changes. The argument `pod` is the name of the pod. */ -}}
{{- define "message-hub.host" -}}
{{ .pod }}.{{ include "message-hub.name" .root }}-nodes.{{ .root.Release.Namespace }}.svc
{{- end -}}

{{- /* How clients and probes call a node. */ -}}
{{- define "message-hub.scheme" -}}
{{ eq .Values.tls.clients "require" | ternary "https" "http" }}
{{- end -}}

{{- define "message-hub.image" -}}
{{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- end -}}

{{- /* The pods of the upgrade check and of `helm test`. The Services and the disruption budget must not select them. */ -}}
{{- define "message-hub.checkSelector" -}}
app.kubernetes.io/name: message-hub-check
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- /* On, too, if the value is missing, as after `helm upgrade --reuse-values` from a chart without it. */ -}}
{{- define "message-hub.checksUpgrades" -}}
{{ if ne (toString .Values.upgradeCheck) "false" }}true{{ end }}
{{- end -}}

{{- /* For pods that are no nodes: they run on the same machines, but need not keep away from the nodes. */ -}}
{{- define "message-hub.nodeAffinity" -}}
affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
{{- end -}}

{{- /* What all pods have in common. */ -}}
{{- define "message-hub.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.openshift }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end -}}

{{- /* What all containers have in common. */ -}}
{{- define "message-hub.container" -}}
image: {{ include "message-hub.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{- /*
Not empty if each rendering generates another SECRET_KEY, because `lookup` has no cluster to ask, as under Argo CD.
A cluster answers with a list even if it has no Secrets.
*/ -}}
{{- define "message-hub.keyIsUnstable" -}}
{{- if not (or .Values.secret.existing .Values.secret.values.SECRET_KEY) -}}
{{- if not (or (lookup "v1" "Secret" .Release.Namespace (include "message-hub.name" .)) (lookup "v1" "Secret" .Release.Namespace "")) -}}
true
{{- end -}}
{{- end -}}
{{- end -}}
