{{- /* A line for each name in `given` that `known` lacks, at any depth. */}}
{{- define "stele.unknown" }}
{{- if and .known (or (kindIs "map" .given) (kindIs "slice" .given)) }}
{{- range $key, $value := .given }}
{{- $path := printf "%s%v" $.prefix $key }}
{{- $name := ternary "*" (toString $key) (hasKey $.known "*") }}
{{- if hasKey $.known $name }}
{{- include "stele.unknown" (dict "given" $value "known" (get $.known $name) "prefix" (printf "%s." $path)) }}
{{- else }}
# WARNING: {{ quote $path }} is unknown, and has no effect. Known here: {{ keys $.known | sortAlpha | join ", " }}.
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Likely mistakes in the values. They are comments, so that both the notes and a manifest can have them. */}}
{{- define "stele.warnings" }}
{{- include "stele.unknown" (dict "given" .Values "known" (.Files.Get "known-values.yaml" | fromYaml) "prefix" "") }}
{{- $place := toString .Values.backup.place }}
{{- if and (or .Values.backup.enabled (.Values.archive).enabled) (or (not (contains "://" $place)) (hasPrefix "file:" $place)) }}
# WARNING: "backup.place" is a folder in the job's pod, so each backup is deleted with that pod. Give an object store's URL.
{{- end }}
{{- $names := list }}
{{- range .Values.nodes }}
{{- $names = append $names (toString .name) }}
{{- end }}
{{- with (.Values.rehearsal).restoreOn }}
{{- if not (has (toString .) $names) }}
# WARNING: "rehearsal.restoreOn" names {{ quote . }}, which is not among the nodes.
{{- end }}
{{- end }}
{{- range toStrings .Values.maintenance }}
{{- if has . $names }}
# WARNING: {{ quote . }} is in maintenance, so its next pod does not start the node.
{{- else }}
# WARNING: "maintenance" names {{ quote . }}, which is not among the nodes.
{{- end }}
{{- end }}
{{- end }}
