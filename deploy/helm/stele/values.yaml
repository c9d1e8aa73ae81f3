# Names as given to `steled init`, and the zones in which the nodes run (topology.kubernetes.io/zone). Without a zone
# name of the cluster's, `zone: ""`, the scheduler spreads the nodes over zones as it can.
nodes:
  - {name: n0, zone: ""}
  - {name: n1, zone: ""}
  - {name: n2, zone: ""}

# Names of nodes whose next pod only waits, so that you can run `steled repair` or a restore in it
# (docs/runbooks/kubernetes.md). Such a pod has the variables of backup.credentialsSecret.
maintenance: []

image: {repository: stele, tag: "", pullPolicy: IfNotPresent}

# As in a pod's spec, for all pods. The service account must exist. Wherever a job takes a credentialsSecret, it also
# takes a serviceAccountName of its own.
imagePullSecrets: []
tolerations: []
serviceAccountName: ""

storage: {size: 20Gi, className: ""}

# A node takes 1 GiB, and up to four large queries 1 GiB each. Kubernetes ends the whole pod beyond the limit.
resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 6Gi}

# `stele backup create` by a principal with the role backup; its token is the key `token` of the secret.
backup:
  enabled: false
  schedule: "17 2 * * *"
  place: s3://bucket/stele
  tokenSecret: stele-backup
  # Public keys (age1… or SSH) to encrypt for. Keep their secret keys outside Kubernetes.
  recipients: []
  # Credentials of the object store, as environment variables.
  credentialsSecret: ""

# `stele backup follow`, with the place, secrets and recipients of `backup`. It does not need backup.enabled.
# It also takes resources. After you disable the archiver for good, run `stele backup unfollow`.
archive: {enabled: false}

# `steled check-backup` on backup.place (docs/runbooks/rehearsal.md): of new segments every ten minutes, and of
# everything every week. Without archive.enabled, only the latter runs, daily.
# The jobs also take timeoutSeconds, resources and a credentialsSecret of their own. `schedule` is that of the whole check.
rehearsal:
  enabled: false
  # An existing PersistentVolumeClaim. It keeps the database in plaintext, and /rehearsals/RELEASE records what has passed.
  claim: ""
  # The storage class of the whole check's temporary volume, which gets plaintext too. By default storage.className.
  scratchClassName: ""
  # Has a trust `policy`. Its keys are files in /run/rehearsal.
  policySecret: stele-rehearsal
  # More options, such as [--identity, /run/rehearsal/identity].
  args: []
  # The node that mounts the claim while it is in maintenance, for `steled restore --rehearsals`.
  restoreOn: ""

# `stele checkpoint save` every hour. Give either `place` or `claim`, outside the control of the cluster's operator.
# The job also takes schedule, timeoutSeconds and resources.
checkpoints:
  enabled: false
  # An object store's URL, and a secret with its credentials as environment variables.
  place: ""
  credentialsSecret: ""
  # An existing PersistentVolumeClaim. The job writes to a folder with the release's name.
  claim: ""
  # Has the `token` of an auditor of the cluster, and a trust `policy`.
  tokenSecret: stele-checkpoints

# Needs the operator of Prometheus; the secret's key `token` is that of a principal with the role auditor.
monitoring: {enabled: false, tokenSecret: stele-monitoring}

# Processes of `stele sink`, by name. The secret's key `token` is that of a reader; its other keys, such as a policy, are
# files in /run/token. credentialsSecret has environment variables. The image has the nodes' tag followed by -sinks.
#   lake: {args: [delta, books, "s3://bucket/books"], tokenSecret: stele-sink, credentialsSecret: object-store}
sinks: {}
# Processes of `stele source`, with the same settings and image. The token is that of the ledger's admin.
# credentialsSecret has PGPASSWORD.
#   shop: {args: [postgres, shop, "postgresql://stele@db/shop", --table, orders], tokenSecret: shop, credentialsSecret: db}
# With `compare`, a CronJob runs `stele source compare`. Its secret has a reader's `token` and a trust `policy`.
# It also takes schedule, timeoutSeconds, resources and a credentialsSecret other than the source's.
#     compare: {args: [shop, "postgresql://stele@db/shop"], tokenSecret: shop-compare}
sources: {}
# For each sink and source without `resources`.
sinkResources:
  requests: {cpu: 100m, memory: 512Mi}
  limits: {memory: 1Gi}
# For each comparison and rotation without `resources`. The digests of all rows go to the ephemeral storage.
compareResources:
  requests: {cpu: 100m, memory: 512Mi, ephemeral-storage: 10Gi}
  limits: {memory: 1Gi}

# `stele gateway postgres` behind the service RELEASE-postgres, for psql, JDBC and ODBC. It has the image of the sinks.
# tlsSecret has tls.crt and tls.key. policyConfigMap has a trust policy as its key `policy`.
postgres:
  enabled: false
  replicas: 2
  image: ""
  tlsSecret: stele-postgres
  policyConfigMap: ""
  # More options, such as [--connections-max, 500].
  args: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# Processes of `stele gateway logs`, by name, behind the service RELEASE-receiver-NAME at port 4318. They have the image
# of the sinks. tlsSecret has tls.crt and tls.key. keySecret has the secret for keys as `key-secret`.
# A receiver also takes replicas (2), image and resources.
#   audit: {args: [audit, --series], tlsSecret: audit-tls, keySecret: audit-keys}
receivers: {}
# For each receiver without `resources`.
receiverResources:
  requests: {cpu: 100m, memory: 256Mi}
  limits: {memory: 1Gi}
# CronJobs that run `stele period rotate` at each full hour in UTC. The secret has a `token` and a trust `policy`.
# exportClaim is an existing PersistentVolumeClaim, which is mounted at /exports.
# For --export-to s3://…, give a credentialsSecret instead. Its keys become environment variables.
# A rotation also takes schedule, timeoutSeconds, image and resources.
#   audit: {args: [audit, --export-to, /exports], tokenSecret: audit-rotate, exportClaim: audit-exports}
rotations: {}

# Gateway API routes to the named ledgers. The ConfigMap's ca.crt is the nodes' authority.
gateway: {enabled: false, parentRefs: [], hostname: "", caConfigMap: stele-ca, ledgers: []}
