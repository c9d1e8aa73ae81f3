"""The `stele` command line.

`main` lists the commands. Most commands have a module of their name, such as `backups` for `stele backup`.
The other modules are shared:

- The process: process, start_up, standard_streams, exits, failures, usage_errors, argument_checks, running.
- Options: connection, context, encryption, signing_keys, token_file, server_tls, source_time, series*.
- The terminal: output, progress*, query_progress, confirmation, keyboard, waiting, verdicts, key_hints.
- Parts of `stele backup`: archives, backup_copies, backup_places.
- Parts of `stele verify`: verification, offline, root_counts.
- Parts of `stele cluster`: cluster_checks, diagnostics, alarms, member_addresses, metric_samples.
- Parts of `stele erasure`: subjects, erasure_lists, erasure_previews.
- Parts of `stele drill`: drill_*, tamper_checks, demo_client.
- Parts of other commands: change_search, console_proxy, key_secret, source_compare, uncertain_files.
"""

from stele.format.lazy import export_lazily

export_lazily(__name__)
