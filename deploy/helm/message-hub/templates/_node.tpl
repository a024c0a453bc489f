{{- /* A node's settings. They are variables and not flags of `serve`, so that `doctor` and other commands in the pod read them, too. */ -}}
{{- define "message-hub.env" -}}
{{- $any := empty .Values.ipv6 | ternary "0.0.0.0" "[::]" -}}
{{- $me := include "message-hub.host" (dict "pod" "$(POD_NAME)" "root" .) -}}
- name: POD_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- { name: MESSAGE_HUB_REST__LISTEN, value: "{{ $any }}:8200" }
- { name: MESSAGE_HUB_REST__ADVERTISE, value: "{{ include "message-hub.scheme" . }}://{{ $me }}:8200" }
- { name: MESSAGE_HUB_RAFT__LISTEN, value: "{{ $any }}:8300" }
- { name: MESSAGE_HUB_RAFT__ADVERTISE, value: "{{ $me }}:8300" }
{{- if ne .Values.tls.nodes "require" }}
- { name: MESSAGE_HUB_RAFT__PLAIN_PEERS, value: "true" }
{{- end }}
# A folder in the volume, because the volume itself belongs to root.
- { name: MESSAGE_HUB_NODE__DATA, value: /data/node }
- { name: MESSAGE_HUB_NODE__DRAIN_LIMIT, value: {{ int .Values.drainSeconds }}s }
{{- with .Values.tls.nodes }}
- { name: MESSAGE_HUB_RAFT__TLS__MODE, value: {{ . }} }
- { name: MESSAGE_HUB_RAFT__TLS__CERT_FILE, value: /tls/tls.crt }
- { name: MESSAGE_HUB_RAFT__TLS__KEY_FILE, value: /tls/tls.key }
- { name: MESSAGE_HUB_RAFT__TLS__CA_FILE, value: /tls/ca.crt }
{{- end }}
{{- with .Values.tls.clients }}
- { name: MESSAGE_HUB_REST__TLS__MODE, value: {{ . }} }
- { name: MESSAGE_HUB_REST__TLS__CERT_FILE, value: /tls/tls.crt }
- { name: MESSAGE_HUB_REST__TLS__KEY_FILE, value: /tls/tls.key }
# For commands that run in the pod.
- { name: MESSAGE_HUB_URL, value: "https://{{ $me }}:8200" }
- { name: MESSAGE_HUB_CA_FILE, value: /tls/ca.crt }
{{- end }}
{{- include "message-hub.settings" . }}
{{- end -}}

{{- define "message-hub.secretName" -}}
{{ .Values.secret.existing | default (include "message-hub.name" .) }}
{{- end -}}

{{- /* A node's data, and the files that its settings name. */ -}}
{{- define "message-hub.mounts" -}}
- { name: data, mountPath: /data }
{{- if .Values.tls.secret }}
- { name: tls, mountPath: /tls, readOnly: true }
{{- end }}
{{- if .Values.serviceAccountIssuer }}
- { name: cluster-issuer, mountPath: /cluster-issuer, readOnly: true }
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- /* The volumes of these mounts, except `data`. */ -}}
{{- define "message-hub.volumes" -}}
{{- with .Values.tls.secret }}
- name: tls
  secret: { secretName: {{ . }}, defaultMode: 0440 }
{{- end }}
{{- if .Values.serviceAccountIssuer }}
# The API server shows its public keys only to a caller with a token.
- name: cluster-issuer
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt, items: [{ key: ca.crt, path: ca.crt }] }
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}
