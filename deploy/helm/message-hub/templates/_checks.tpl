{{- /* The variables that a node reads, except MESSAGE_HUB_SECTION__NAME. */ -}}
{{- define "message-hub.variables" -}}
ALLOWED_TARGETS CIRCUIT_BREAKER_THRESHOLD CIRCUIT_BREAKER_TIMEOUT CLUSTER_KEY CLUSTER_KEY_FILE DATABASE_URL DATABASE_URL_FILE
HTTPS_PROXY HTTPS_PROXY_FILE HTTP_PROXY HTTP_PROXY_FILE JWKS_FILE JWKS_URL LOG_LEVEL LOG_REQUESTS MAX_CONTENT_BYTES MAX_RETRIES
NO_PROXY OTEL_EXPORTER_OTLP_CERTIFICATE OTEL_EXPORTER_OTLP_ENDPOINT OTEL_EXPORTER_OTLP_HEADERS OTEL_EXPORTER_OTLP_HEADERS_FILE
OTEL_EXPORTER_OTLP_PROTOCOL OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE OTEL_EXPORTER_OTLP_TRACES_ENDPOINT OTEL_EXPORTER_OTLP_TRACES_HEADERS
OTEL_EXPORTER_OTLP_TRACES_HEADERS_FILE OTEL_EXPORTER_OTLP_TRACES_PROTOCOL OTEL_RESOURCE_ATTRIBUTES OTEL_SDK_DISABLED OTEL_SERVICE_NAME
OTEL_TRACES_EXPORTER OTEL_TRACES_SAMPLER OTEL_TRACES_SAMPLER_ARG OTHER_CLUSTER_KEY OTHER_CLUSTER_KEY_FILE OTHER_SECRET_KEY
OTHER_SECRET_KEY_FILE QUEUE_PREFIX RABBITMQ_URL RABBITMQ_URL_FILE REDIS_URL REDIS_URL_FILE SECRET_KEY SECRET_KEY_FILE
SSO_CLIENT_SECRET SSO_CLIENT_SECRET_FILE TRANSACTION_TIMEOUT
{{- end -}}

{{- /* Refuses variables that no node reads: they are misspelled. */ -}}
{{- define "message-hub.check" -}}
{{- $known := splitList " " (include "message-hub.variables" . | replace "\n" " ") -}}
{{- range $name, $_ := .Values.secret.values -}}
{{- /* The program and its libraries also read the variables that match here. */ -}}
{{- if not (or (has $name $known) (regexMatch "^(MESSAGE_HUB|RUST|TOKIO|MIMALLOC)_" $name) (eq $name "TZ")) -}}
{{- fail (printf "\n\nsecret.values.%s: no node reads this variable. There are MESSAGE_HUB_SECTION__NAME for every setting, and %s\n" $name (join ", " $known)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* Refuses values that do not fit the Secret that the cluster has under the chart's name. */ -}}
{{- define "message-hub.checkSecret" -}}
{{- $name := include "message-hub.name" . -}}
{{- if eq (include "message-hub.secretName" .) $name -}}
{{- $found := lookup "v1" "Secret" .Release.Namespace $name -}}
{{- $isOwn := dig "metadata" "labels" "helm.sh/chart" "" $found | hasPrefix (printf "%s-" .Chart.Name) -}}
{{- $isKept := dig "metadata" "annotations" "helm.sh/resource-policy" "" $found -}}

{{- if and .Values.secret.existing .Release.IsUpgrade $isOwn (not $isKept) -}}
{{- fail (printf "\n\nsecret.existing: Helm would delete the Secret %s, because the chart made it. Name a copy of it.\n" $name) -}}
{{- end -}}

{{- /* Charts up to 0.3 leave the whole Secret behind, and Helm 3 adopts it with all its variables. */ -}}
{{- if and .Release.IsInstall (not .Values.secret.existing) -}}
{{- range $variable, $_ := omit (dig "data" dict $found) "SECRET_KEY" -}}
{{- if not (hasKey $.Values.secret.values $variable) -}}
{{- $remove := printf `kubectl -n %s patch secret %s -p '{"data": {"%s": null}}'` $.Release.Namespace $name $variable -}}
{{- fail (printf "\n\nAn earlier installation left %s in its Secret. Set it in secret.values, or remove it:\n  %s\n" $variable $remove) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The settings that the chart sets itself. In the values, they have no effect. */ -}}
{{- define "message-hub.own" -}}
node.data node.drain_limit rest.listen rest.advertise raft.listen raft.advertise
{{- if ne .Values.tls.nodes "require" }} raft.plain_peers{{ end }}
{{- if gt (int .Values.replicas) 1 }} raft.expect raft.peers{{ end }}
{{- end -}}

{{- /* A line for each value that another one makes ineffective. */ -}}
{{- define "message-hub.idle" -}}
{{- if and .Values.secret.existing .Values.secret.values }}
secret.values has no effect beside secret.existing: put {{ keys .Values.secret.values | sortAlpha | join ", " }} into the Secret {{ .Values.secret.existing }}.
{{- end }}
{{- $own := splitList " " (include "message-hub.own" .) }}
{{- range $section, $settings := .Values.settings }}
{{- range $name, $_ := $settings }}
{{- if has (printf "%s.%s" $section $name) $own }}
settings.{{ $section }}.{{ $name }} has no effect: the chart sets it.
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.tls.secret (not .Values.tls.nodes) (not .Values.tls.clients) }}
tls.secret has no effect: nothing is encrypted before you set tls.nodes or tls.clients.
{{- end }}
{{- end -}}
