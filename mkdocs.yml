# Read by Zensical. `make docs` first copies docs/ to build/docs, with the references filled in.
site_name: Stele
docs_dir: build/docs
site_dir: build/site
use_directory_urls: false

theme:
  font: false  # The site loads nothing from other hosts.
  features: [navigation.tabs, navigation.footer, content.code.copy, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

markdown_extensions:
  - tables
  - pymdownx.superfences
  - toc: {permalink: true, toc_depth: 3}

nav:
  - Start:
      - What and why: README.md
      - start/quick-start.md
      - start/payments.md
      - start/audit-logs.md
      - start/console.md
      - start/postgres.md
  - Concepts:
      - concepts/data-model.md
      - concepts/transactions.md
      - concepts/proofs.md
      - concepts/replication.md
      - concepts/threat-model.md
      - concepts/performance.md
  - Build:
      - develop/python.md
      - develop/typescript.md
      - develop/http.md
      - develop/dialects.md
      - develop/postgres-clients.md
      - develop/postgres-tools.md
      - develop/postgres-copy.md
      - develop/exactly-once.md
      - develop/failed-writes.md
      - develop/tables.md
      - develop/queries.md
      - develop/indexes.md
      - develop/balances.md
      - develop/shell.md
      - develop/bulk.md
      - develop/data-tools.md
      - develop/streams.md
      - develop/sinks.md
      - develop/postgres.md
      - develop/logs.md
      - develop/shippers.md
      - develop/periods.md
      - develop/series.md
      - develop/records.md
      - develop/attachments.md
      - develop/approvals.md
      - develop/signatures.md
      - develop/retention.md
      - develop/erasure.md
      - develop/recipes.md
  - Verify:
      - verify/policies.md
      - verify/receipts.md
      - verify/questions.md
      - verify/audits.md
      - verify/reports.md
      - verify/witnesses.md
      - verify/timestamps.md
      - Compliance:
          - verify/compliance/README.md
          - verify/compliance/sec-17a-4.md
          - verify/compliance/gdpr.md
          - verify/compliance/soc2.md
          - verify/compliance/eidas.md
  - From QLDB:
      - qldb/drivers.md
      - qldb/import.md
      - qldb/export.md
      - qldb/differences.md
  - Operate:
      - operate/install.md
      - operate/kubernetes.md
      - operate/configure.md
      - operate/access.md
      - operate/sign-in.md
      - operate/tls.md
      - operate/monitor.md
      - operate/read-log.md
      - operate/restart.md
      - operate/upgrade.md
      - operate/members.md
      - operate/keys.md
      - operate/hsm.md
      - operate/sizing.md
      - operate/disk.md
      - operate/backup.md
      - operate/encryption.md
      - operate/clusters.md
      - operate/move.md
  - Runbooks:
      - runbooks/README.md
      - runbooks/damage.md
      - runbooks/hosts.md
      - runbooks/clocks.md
      - runbooks/mistakes.md
      - runbooks/source.md
      - runbooks/recovery.md
      - runbooks/region.md
      - runbooks/attack.md
      - runbooks/kubernetes.md
  - Reference:
      - reference/glossary.md
      - reference/routes.md
      - reference/errors.md
      - reference/cli.md
      - reference/settings.md
      - reference/metrics.md
      - reference/python.md
      - reference/limits.md
      - reference/partiql.md
      - reference/postgres-sql.md
      - reference/postgres-types.md
      - reference/formats.md
  - Internals:
      - internals/architecture.md
      - internals/consensus.md
      - internals/storage.md
      - internals/testing.md
      - internals/decisions.md
