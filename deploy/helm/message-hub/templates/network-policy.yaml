{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "message-hub.name" . }}
  labels: {{- include "message-hub.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "message-hub.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  # Ports by number: some network plugins, such as OVN-Kubernetes, do not resolve names.
  ingress:
    - ports: [{ port: 8300, protocol: TCP }]
      from:
        - podSelector:
            matchLabels: {{- include "message-hub.selector" . | nindent 14 }}
        # The upgrade check asks the nodes whether they accept the new cluster key.
        - podSelector:
            matchLabels: {{- include "message-hub.checkSelector" . | nindent 14 }}
    - ports: [{ port: 8200, protocol: TCP }]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels: {{- include "message-hub.selector" $ | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "message-hub.checkSelector" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
