{{- /* After `helm upgrade --reuse-values`, the defaults of values.yaml can be missing. */}}
{{- $given := .Values.checkpoints | default dict }}
{{- if $given.enabled }}
{{- if eq (empty $given.place) (empty $given.claim) }}
{{- fail "checkpoints needs either place (an object store's URL) or claim (a PersistentVolumeClaim), and not both" }}
{{- end }}
{{- if and $given.place (not (regexMatch "^(s3a?|gs|az|azure|abfss?|https)://" (toString $given.place))) }}
{{- fail "checkpoints.place must be an object store's URL, because a folder is deleted with the pod: for a volume, give checkpoints.claim" }}
{{- end }}
{{- $resources := dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" (dict "memory" "1Gi") }}
{{- $values := merge (pick $given "schedule" "timeoutSeconds" "credentialsSecret" "serviceAccountName") (dict
      "args" (list ($given.place | default (printf "/checkpoints/%s" .Release.Name)))
      "exportClaim" $given.claim
      "tokenSecret" ($given.tokenSecret | default "stele-checkpoints")
      "resources" ($given.resources | default $resources)) }}
{{- /* The alerts find the CronJob by this name. */}}
{{- include "stele.job" (dict
      "root" $ "kind" "checkpoint" "name" "checkpoints" "values" $values "claimPath" "/checkpoints"
      "command" (list "stele" "checkpoint" "save") "schedule" "41 * * * *" "timeoutSeconds" 1800
      "image" (include "stele.image" $)) }}
{{- end }}
