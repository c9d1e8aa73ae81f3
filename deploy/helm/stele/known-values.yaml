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
backup: {enabled, schedule, place, tokenSecret, recipients, credentialsSecret, serviceAccountName}
archive: {enabled, resources: *resources}
rehearsal:
  {enabled, schedule, claim, policySecret, credentialsSecret, serviceAccountName, args, restoreOn,
   scratchClassName, timeoutSeconds, resources: *resources}
checkpoints: {enabled, schedule, place, claim, tokenSecret, credentialsSecret, serviceAccountName, timeoutSeconds, resources: *resources}
monitoring: {enabled, tokenSecret}
sinks:
  "*": {args, tokenSecret, credentialsSecret, serviceAccountName, image, resources: *resources}
sources:
  "*":
    args:
    tokenSecret:
    credentialsSecret:
    serviceAccountName:
    image:
    resources: *resources
    compare: {args, tokenSecret, credentialsSecret, serviceAccountName, schedule, timeoutSeconds, exportClaim, resources: *resources}
sinkResources: *resources
compareResources: *resources
postgres: {enabled, replicas, image, tlsSecret, keySecret, policyConfigMap, args, resources: *resources}
receivers:
  "*": {replicas, image, tlsSecret, keySecret, policyConfigMap, args, resources: *resources}
receiverResources: *resources
rotations:
  "*": {args, tokenSecret, credentialsSecret, serviceAccountName, schedule, timeoutSeconds, exportClaim, image, resources: *resources}
gateway: {enabled, parentRefs, hostname, caConfigMap, ledgers}
