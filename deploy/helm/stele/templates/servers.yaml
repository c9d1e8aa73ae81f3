{{- /* The gateway for PostgreSQL and the receivers of logs. They have TLS, and pass on their clients' tokens. */}}
{{- define "stele.server" }}
{{- $root := .root }}
{{- $values := .values }}
{{- $name := printf "%s-%s" $root.Release.Name .name }}
{{- $labels := include "stele.runnerLabels" (dict "kind" .kind "release" $root.Release.Name) }}
{{- with .instance }}
{{- $labels = printf "%s\nstele/%s: %s" $labels $.kind (quote .) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  {{- if eq .command "postgres" }}
  # A request to cancel is a connection of its own, and must reach the same pod.
  sessionAffinity: ClientIP
  {{- end }}
  ports:
    - {name: {{ .command }}, port: {{ .port }}, targetPort: {{ .command }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 2 $values }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      {{- include "stele.pod" $root | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      containers:
        - name: {{ .kind }}
          image: {{ $values.image | default (printf "%s-sinks" (include "stele.image" $root)) | quote }}
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          command: [stele, gateway, {{ .command }}]
          args: {{ $values.args | default list | toStrings | toJson }}
          ports: [{name: {{ .command }}, containerPort: {{ .port }}}, {name: metrics, containerPort: 9400}]
          readinessProbe: {tcpSocket: {port: {{ .command }}}}
          resources: {{ $values.resources | default .resources | toJson }}
          securityContext: {{- include "stele.security" $root | nindent 12 }}
          env: {{- include "stele.cluster" $root | nindent 12 }}
            - {name: {{ .variables }}_LISTEN, value: "0.0.0.0:{{ .port }}"}
            - {name: {{ .variables }}_METRICS_LISTEN, value: "0.0.0.0:9400"}
            - {name: {{ .variables }}_TLS_CERTIFICATE_FILE, value: /run/tls/tls.crt}
            - {name: {{ .variables }}_TLS_KEY_FILE, value: /run/tls/tls.key}
            {{- if $values.policyConfigMap }}
            - {name: STELE_POLICY, value: /run/policy/policy}
            {{- end }}
            {{- if $values.keySecret }}
            - {name: {{ .variables }}_KEY_SECRET_FILE, value: /run/key/key-secret}
            {{- end }}
          volumeMounts:
            - {name: files, mountPath: /etc/stele, readOnly: true}
            - {name: tls, mountPath: /run/tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $values.policyConfigMap }}
            - {name: policy, mountPath: /run/policy, readOnly: true}
            {{- end }}
            {{- if $values.keySecret }}
            - {name: key, mountPath: /run/key, readOnly: true}
            {{- end }}
      volumes:
        - name: files
          secret: {{- include "stele.authority" $root | nindent 12 }}
        - name: tls
          secret: {secretName: {{ required (printf "%s needs a tlsSecret" .name) $values.tlsSecret | quote }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
        {{- with $values.policyConfigMap }}
        - name: policy
          configMap: {name: {{ . | quote }}}
        {{- end }}
        {{- with $values.keySecret }}
        - name: key
          secret: {secretName: {{ . | quote }}, defaultMode: 0440}
        {{- end }}
{{- if $root.Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {targetLabel: job, replacement: {{ .kind }}s-of-stele}
{{- end }}
{{- end }}

{{- if (.Values.postgres).enabled }}
{{- include "stele.server" (dict
      "root" $ "kind" "gateway" "name" "postgres" "values" .Values.postgres
      "command" "postgres" "port" 5432 "variables" "STELE_GATEWAY") }}
{{- end }}
{{- range $name, $receiver := .Values.receivers }}
{{- $_ := required "a receiver needs args" $receiver.args }}
{{- $_ := required "a receiver needs a keySecret" $receiver.keySecret }}
{{- include "stele.server" (dict
      "root" $ "kind" "receiver" "name" (printf "receiver-%s" $name) "instance" $name "values" $receiver
      "command" "logs" "port" 4318 "variables" "STELE_RECEIVER" "resources" $.Values.receiverResources) }}
{{- end }}
