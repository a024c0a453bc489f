{{- include "message-hub.check" . }}
{{- $name := include "message-hub.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "message-hub.labels" . | nindent 4 }}
spec:
  replicas: {{ empty .Values.recover | ternary (int .Values.replicas) 0 }}
  serviceName: {{ $name }}-nodes
  # A node becomes ready only with a majority, so no pod may wait until the one before it is ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "message-hub.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "message-hub.podLabels" (dict "root" . "own" (include "message-hub.labels" .)) | nindent 8 }}
      annotations:
        # Restarts the nodes when the values of the Secret change.
        checksum/secret: {{ toJson .Values.secret | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "message-hub.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds .Values.drainSeconds 10 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "message-hub.selector" . | nindent 14 }}
      {{- if .Values.restore }}
      initContainers:
        - name: restore
          {{- include "message-hub.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- .Files.Get "files/await-restore.sh" | trim | nindent 14 }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: MESSAGE_HUB_URL
              value: {{ include "message-hub.scheme" . }}://{{ include "message-hub.host" (dict "pod" (printf "%s-1" $name) "root" .) }}:8200
            {{- if .Values.tls.clients }}
            - { name: MESSAGE_HUB_CA_FILE, value: /tls/ca.crt }
            {{- end }}
          # For `backup restore --from-database`.
          envFrom:
            - secretRef: { name: {{ include "message-hub.secretName" . }} }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts: {{- include "message-hub.mounts" . | nindent 12 }}
      {{- end }}
      containers:
        - name: message-hub
          {{- include "message-hub.container" . | nindent 10 }}
          args: [serve]
          env: {{- include "message-hub.env" . | nindent 12 }}
          envFrom:
            - secretRef: { name: {{ include "message-hub.secretName" . }} }
            - configMapRef: { name: {{ $name }}-peers }
            - configMapRef: { name: {{ $name }}-join, optional: true }
          ports:
            - { name: rest, containerPort: 8200 }
            - { name: raft, containerPort: 8300 }
          startupProbe:
            httpGet: { path: /livez, port: rest, scheme: {{ include "message-hub.scheme" . | upper }} }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: rest, scheme: {{ include "message-hub.scheme" . | upper }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: rest, scheme: {{ include "message-hub.scheme" . | upper }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              exec: { command: [sleep, {{ int .Values.preStopSeconds | quote }}] }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts: {{- include "message-hub.mounts" . | nindent 12 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with include "message-hub.volumes" . | trim }}
      volumes: {{- . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
