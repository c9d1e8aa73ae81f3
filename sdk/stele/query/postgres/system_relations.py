"""The names in PostgreSQL's system catalogue that the gateway's catalogue lacks."""

from __future__ import annotations

from stele.query.values.names import words

_STATISTICS = ("pg_stat_", "pg_statio_")
_OTHERS = words(
    "aggregate amop amproc authid available_extension_versions backend_memory_contexts "
    "config conversion cursors db_role_setting file_settings group hba_file_rules ident_file_mappings "
    "init_privs largeobject largeobject_metadata locks operator opfamily parameter_acl partitioned_table "
    "prepared_statements prepared_xacts publication_tables replication_origin replication_origin_status "
    "replication_slots rules seclabel seclabels sequences shadow shdepend shmem_allocations shseclabel "
    "statistic statistic_ext_data stats stats_ext stats_ext_exprs subscription subscription_rel "
    "timezone_abbrevs timezone_names transform ts_config ts_config_map ts_dict ts_parser ts_template "
    "user_mapping user_mappings"
)


def is_lacking(name: str) -> bool:
    """Whether `name` is a pg_catalog relation that the gateway lacks. A ledger table may share the name."""
    return name.startswith(_STATISTICS) or (name.startswith("pg_") and name[3:] in _OTHERS)
