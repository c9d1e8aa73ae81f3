# The values that the templates read; others get a warning. "*" stands for each entry of a list or map.
# Nothing is checked below a name without children.
global:
enabled: # The usual condition of a parent chart.
nodes:
  "*": {name, zone}
maintenance:
image: {repository, tag, pullPolicy}
imagePullSecrets:
tolerations:
serviceAccountName:
storage: {size, className}
resources: &resources {requests, limits, claims}
backup: {enabled, schedule, place, tokenSecret, recipients, credentialsSecret}
archive: {enabled, resources: *resources}
rehearsal:
  {enabled, schedule, claim, policySecret, credentialsSecret, args, restoreOn, timeoutSeconds, resources: *resources}
checkpoints: {enabled, schedule, place, claim, tokenSecret, credentialsSecret, timeoutSeconds, resources: *resources}
monitoring: {enabled, tokenSecret}
sinks:
  "*": {args, tokenSecret, credentialsSecret, image, resources: *resources}
sources:
  "*":
    args:
    tokenSecret:
    credentialsSecret:
    image:
    resources: *resources
    compare: {args, tokenSecret, credentialsSecret, schedule, timeoutSeconds, exportClaim, resources: *resources}
sinkResources: *resources
compareResources: *resources
postgres: {enabled, replicas, image, tlsSecret, keySecret, policyConfigMap, args, resources: *resources}
receivers:
  "*": {replicas, image, tlsSecret, keySecret, policyConfigMap, args, resources: *resources}
receiverResources: *resources
rotations:
  "*": {args, tokenSecret, credentialsSecret, schedule, timeoutSeconds, exportClaim, image, resources: *resources}
gateway: {enabled, parentRefs, hostname, caConfigMap, ledgers}
