# Nodes are evicted one at a time. The others keep the majority, and the next eviction waits until the node votes again.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "message-hub.name" . }}
  labels: {{- include "message-hub.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that is not ready, such as one in a crash loop, must not block the drain of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "message-hub.selector" . | nindent 6 }}
