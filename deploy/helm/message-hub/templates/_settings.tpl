{{- /* The value `settings` as variables, with the issuer `cluster`. */ -}}
{{- define "message-hub.settings" -}}
{{- $settings := deepCopy (.Values.settings | default dict) }}
{{- with .Values.serviceAccountIssuer }}
{{- $settings = mergeOverwrite (include "message-hub.clusterIssuer" . | fromYaml) $settings }}
{{- end }}

{{- $own := splitList " " (include "message-hub.own" .) }}
{{- range $section, $values := $settings }}
{{- include "message-hub.section" (dict "section" $section "values" $values "own" $own) }}
{{- end }}
{{- end -}}

{{- /* The settings for the service-account tokens with this `iss`. The URL in it may not be reachable from a pod, but the API server is. */ -}}
{{- define "message-hub.clusterIssuer" -}}
auth:
  issuers:
    cluster:
      issuer: {{ quote . }}
      audience: message-hub
      jwks_url: https://kubernetes.default.svc/openid/v1/jwks
      ca_file: /cluster-issuer/ca.crt
      token_file: /cluster-issuer/token
{{- end -}}

{{- /* The variables for the `values` of a `section` and of its subsections, except for the settings in `own`. */ -}}
{{- define "message-hub.section" -}}
{{- range $name, $value := .values }}
{{- $setting := printf "%s.%s" $.section $name }}
{{- $isJson := has $setting (list "auth.issuers" "auth.grants") }}

{{- if and (kindIs "map" $value) (not $isJson) }}
{{- include "message-hub.section" (dict "section" $setting "values" $value "own" $.own) }}
{{- else if not (has $setting $.own) }}
- name: MESSAGE_HUB_{{ upper $setting | replace "." "__" }}
  value: {{ $isJson | ternary (toJson $value) (include "message-hub.setting" $value) | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{- /* A setting as text. Helm reads every number as a floating-point one, and would print a million as 1e+06. */ -}}
{{- define "message-hub.setting" -}}
{{- if and (kindIs "float64" .) (eq . (floor .)) }}{{ int64 . }}{{ else if kindIs "slice" . }}{{ join "," . }}{{ else }}{{ . }}{{ end -}}
{{- end -}}
