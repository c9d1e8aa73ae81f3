{{- /* A StatefulSet runs at most one pod of a sink, and keeps its position. */}}
{{- range $name, $sink := .Values.sinks }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-sink-{{ $name }}
  labels: {{- include "stele.sinkLabels" $ | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $.Release.Name }}-sink-{{ $name }}
  # Otherwise, a pod that fails is not replaced when its settings are corrected.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "stele.sinkLabels" $ | nindent 6 }}
      stele/sink: {{ $name | quote }}
  template:
    metadata:
      labels: {{- include "stele.sinkLabels" $ | nindent 8 }}
        stele/sink: {{ $name | quote }}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      {{- include "stele.pod" $ | nindent 6 }}
      containers:
        - name: sink
          image: {{ $sink.image | default (printf "%s-sinks" (include "stele.image" $)) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [stele, sink]
          args: {{ required "a sink needs args" $sink.args | toStrings | toJson }}
          ports: [{name: metrics, containerPort: 9400}]
          resources: {{ $sink.resources | default $.Values.sinkResources | toJson }}
          securityContext: {{- include "stele.security" $ | nindent 12 }}
          env: {{- include "stele.client" $ | nindent 12 }}
            - {name: STELE_STATE_DIR, value: /var/lib/stele/state}
            - {name: STELE_SINK_POSITION_FILE, value: /var/lib/stele/position}
            - {name: STELE_SINK_METRICS_LISTEN, value: "0.0.0.0:9400"}
          {{- with $sink.credentialsSecret }}
          envFrom: [{secretRef: {name: {{ . | quote }}}}]
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/stele}
            - {name: files, mountPath: /etc/stele, readOnly: true}
            - {name: token, mountPath: /run/token, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: files
          secret: {{- include "stele.authority" $ | nindent 12 }}
        - name: token
          secret: {secretName: {{ required "a sink needs a tokenSecret" $sink.tokenSecret | quote }}, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: 1Gi}}
{{- end }}
{{- if and .Values.sinks .Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-sinks
  labels: {{- include "stele.sinkLabels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "stele.sinkLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {targetLabel: job, replacement: sinks-of-stele}
{{- end }}
