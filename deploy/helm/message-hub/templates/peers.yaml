{{- $name := include "message-hub.name" . }}
{{- $peers := list }}
{{- range until (int .Values.replicas) }}
{{- $peers = append $peers (printf "%s:8300" (include "message-hub.host" (dict "pod" (printf "%s-%d" $name .) "root" $))) }}
{{- end }}
# Whom a starting node looks for. This is not in the pod template, so that a change of `replicas` restarts no node.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-peers
  labels: {{- include "message-hub.labels" . | nindent 4 }}
{{- if gt (len $peers) 1 }}
data:
  MESSAGE_HUB_RAFT__EXPECT: {{ len $peers | quote }}
  MESSAGE_HUB_RAFT__PEERS: {{ join "," $peers | quote }}
{{- end }}

{{- if and .Values.recover (gt (len $peers) 1) }}
---
# After a recovery, the empty pods are a majority, and would found a second cluster before DNS shows them the recovered node.
# This lets them only join. It outlives the value `recover`: the operator deletes it once they have joined.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-join
  labels: {{- include "message-hub.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
data:
  MESSAGE_HUB_RAFT__JOIN: {{ join "," $peers | quote }}
{{- end }}
