{{- with .Values.postgres }}
{{- if .enabled }}
{{- $name := printf "%s-postgres" $.Release.Name }}
{{- $labels := include "stele.runnerLabels" (dict "kind" "gateway" "release" $.Release.Name) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $labels | nindent 4 }}
  # A request to cancel is a connection of its own, and must reach the same pod.
  sessionAffinity: ClientIP
  ports:
    - {name: postgres, port: 5432, targetPort: postgres}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ .replicas }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      {{- include "stele.pod" $ | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      containers:
        - name: gateway
          image: {{ .image | default (printf "%s-sinks" (include "stele.image" $)) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [stele, gateway, postgres]
          args: {{ .args | default list | toStrings | toJson }}
          ports: [{name: postgres, containerPort: 5432}, {name: metrics, containerPort: 9400}]
          readinessProbe: {tcpSocket: {port: postgres}}
          resources: {{ .resources | toJson }}
          securityContext: {{- include "stele.security" $ | nindent 12 }}
          env: {{- include "stele.cluster" $ | nindent 12 }}
            - {name: STELE_GATEWAY_LISTEN, value: "0.0.0.0:5432"}
            - {name: STELE_GATEWAY_METRICS_LISTEN, value: "0.0.0.0:9400"}
            - {name: STELE_GATEWAY_TLS_CERTIFICATE_FILE, value: /run/tls/tls.crt}
            - {name: STELE_GATEWAY_TLS_KEY_FILE, value: /run/tls/tls.key}
            {{- if .policyConfigMap }}
            - {name: STELE_POLICY, value: /run/policy/policy}
            {{- end }}
          volumeMounts:
            - {name: files, mountPath: /etc/stele, readOnly: true}
            - {name: tls, mountPath: /run/tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .policyConfigMap }}
            - {name: policy, mountPath: /run/policy, readOnly: true}
            {{- end }}
      volumes:
        - name: files
          secret: {{- include "stele.authority" $ | nindent 12 }}
        - name: tls
          secret: {secretName: {{ required "postgres.tlsSecret is required" .tlsSecret | quote }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
        {{- with .policyConfigMap }}
        - name: policy
          configMap: {name: {{ . | quote }}}
        {{- end }}
{{- if $.Values.monitoring.enabled }}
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
        - {targetLabel: job, replacement: gateways-of-stele}
{{- end }}
{{- end }}
{{- end }}
