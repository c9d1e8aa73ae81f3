{{- /* A StatefulSet runs at most one pod of a sink or source, and keeps its state. */}}
{{- range $kind, $all := dict "sink" .Values.sinks "source" .Values.sources }}
{{- $labels := include "stele.runnerLabels" (dict "kind" $kind "release" $.Release.Name) }}
{{- range $name, $one := $all }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ $kind }}-{{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $.Release.Name }}-{{ $kind }}-{{ $name }}
  # Otherwise, a pod that fails is not replaced when its settings are corrected.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $labels | nindent 6 }}
      stele/{{ $kind }}: {{ $name | quote }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
        stele/{{ $kind }}: {{ $name | quote }}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      {{- include "stele.pod" (dict "Values" $.Values "own" $one) | nindent 6 }}
      containers:
        - name: {{ $kind }}
          image: {{ $one.image | default (printf "%s-sinks" (include "stele.image" $)) | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [stele, {{ $kind }}]
          args: {{ required (printf "a %s needs args" $kind) $one.args | toStrings | toJson }}
          ports: [{name: metrics, containerPort: 9400}]
          resources: {{ $one.resources | default $.Values.sinkResources | toJson }}
          securityContext: {{- include "stele.security" $ | nindent 12 }}
          env: {{- include "stele.client" $ | nindent 12 }}
            - {name: STELE_STATE_DIR, value: /var/lib/stele/state}
            {{- if eq $kind "sink" }}
            - {name: STELE_SINK_POSITION_FILE, value: /var/lib/stele/position}
            {{- end }}
            - {name: STELE_{{ upper $kind }}_METRICS_LISTEN, value: "0.0.0.0:9400"}
          {{- with $one.credentialsSecret }}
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
          secret: {secretName: {{ required (printf "a %s needs a tokenSecret" $kind) $one.tokenSecret | quote }}, defaultMode: 0440}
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
{{- if and $all $.Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}-{{ $kind }}s
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      {{- if eq $kind "source" }}
      interval: 15s
      {{- end }}
      relabelings:
        - {targetLabel: job, replacement: {{ $kind }}s-of-stele}
{{- end }}
{{- end }}
