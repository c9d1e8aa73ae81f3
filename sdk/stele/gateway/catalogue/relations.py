"""The relations of PostgreSQL 15 that the catalogue has, and their columns."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

# `relation=OID column:type …`. A column without a type has that of the column before it.
_LISTED = """
pg_am=2601 oid:oid amname:name amhandler:regproc amtype:char
pg_attrdef=2604 oid:oid adrelid adnum:int2 adbin:pg_node_tree
pg_attribute=1249 attrelid:oid attname:name atttypid:oid attstattarget:int4 attlen:int2 attnum attndims:int4
  attcacheoff atttypmod attbyval:bool attalign:char attstorage attcompression attnotnull:bool atthasdef
  atthasmissing attidentity:char attgenerated attisdropped:bool attislocal attinhcount:int4 attcollation:oid
  attacl:_aclitem attoptions:_text attfdwoptions attmissingval:anyarray
pg_auth_members=1261 roleid:oid member grantor admin_option:bool
pg_available_extensions=12081 name:name default_version:text installed_version comment
pg_cast=2605 oid:oid castsource casttarget castfunc castcontext:char castmethod
pg_class=1259 oid:oid relname:name relnamespace:oid reltype reloftype relowner relam relfilenode reltablespace
  relpages:int4 reltuples:float4 relallvisible:int4 reltoastrelid:oid relhasindex:bool relisshared
  relpersistence:char relkind relnatts:int2 relchecks relhasrules:bool relhastriggers relhassubclass
  relrowsecurity relforcerowsecurity relispopulated relreplident:char relispartition:bool relrewrite:oid
  relfrozenxid:xid relminmxid relacl:_aclitem reloptions:_text relpartbound:pg_node_tree
pg_collation=3456 oid:oid collname:name collnamespace:oid collowner collprovider:char collisdeterministic:bool
  collencoding:int4 collcollate:text collctype colliculocale collversion
pg_constraint=2606 oid:oid conname:name connamespace:oid contype:char condeferrable:bool condeferred
  convalidated conrelid:oid contypid conindid conparentid confrelid confupdtype:char confdeltype confmatchtype
  conislocal:bool coninhcount:int4 connoinherit:bool conkey:_int2 confkey conpfeqop:_oid conppeqop conffeqop
  confdelsetcols:_int2 conexclop:_oid conbin:pg_node_tree
pg_database=1262 oid:oid datname:name datdba:oid encoding:int4 datlocprovider:char datistemplate:bool
  datallowconn datconnlimit:int4 datfrozenxid:xid datminmxid dattablespace:oid datcollate:text datctype
  daticulocale datcollversion datacl:_aclitem
pg_default_acl=826 oid:oid defaclrole defaclnamespace defaclobjtype:char defaclacl:_aclitem
pg_depend=2608 classid:oid objid objsubid:int4 refclassid:oid refobjid refobjsubid:int4 deptype:char
pg_description=2609 objoid:oid classoid objsubid:int4 description:text
pg_enum=3501 oid:oid enumtypid enumsortorder:float4 enumlabel:name
pg_event_trigger=3466 oid:oid evtname:name evtevent evtowner:oid evtfoid evtenabled:char evttags:_text
pg_extension=3079 oid:oid extname:name extowner:oid extnamespace extrelocatable:bool extversion:text
  extconfig:_oid extcondition:_text
pg_foreign_data_wrapper=2328 oid:oid fdwname:name fdwowner:oid fdwhandler fdwvalidator fdwacl:_aclitem
  fdwoptions:_text
pg_foreign_server=1417 oid:oid srvname:name srvowner:oid srvfdw srvtype:text srvversion srvacl:_aclitem
  srvoptions:_text
pg_foreign_table=3118 ftrelid:oid ftserver ftoptions:_text
pg_index=2610 indexrelid:oid indrelid indnatts:int2 indnkeyatts indisunique:bool indnullsnotdistinct
  indisprimary indisexclusion indimmediate indisclustered indisvalid indcheckxmin indisready indislive
  indisreplident indkey:int2vector indcollation:oidvector indclass indoption:int2vector indexprs:pg_node_tree
  indpred
pg_indexes=12043 schemaname:name tablename indexname tablespace indexdef:text
pg_inherits=2611 inhrelid:oid inhparent inhseqno:int4 inhdetachpending:bool
pg_language=2612 oid:oid lanname:name lanowner:oid lanispl:bool lanpltrusted lanplcallfoid:oid laninline
  lanvalidator lanacl:_aclitem
pg_matviews=12038 schemaname:name matviewname matviewowner tablespace hasindexes:bool ispopulated
  definition:text
pg_namespace=2615 oid:oid nspname:name nspowner:oid nspacl:_aclitem
pg_opclass=2616 oid:oid opcmethod opcname:name opcnamespace:oid opcowner opcfamily opcintype opcdefault:bool
  opckeytype:oid
pg_policies=12018 schemaname:name tablename policyname permissive:text roles:_name cmd:text qual with_check
pg_policy=3256 oid:oid polname:name polrelid:oid polcmd:char polpermissive:bool polroles:_oid
  polqual:pg_node_tree polwithcheck
pg_proc=1255 oid:oid proname:name pronamespace:oid proowner prolang procost:float4 prorows provariadic:oid
  prosupport:regproc prokind:char prosecdef:bool proleakproof proisstrict proretset provolatile:char
  proparallel pronargs:int2 pronargdefaults prorettype:oid proargtypes:oidvector proallargtypes:_oid
  proargmodes:_char proargnames:_text proargdefaults:pg_node_tree protrftypes:_oid prosrc:text probin
  prosqlbody:pg_node_tree proconfig:_text proacl:_aclitem
pg_publication=6104 oid:oid pubname:name pubowner:oid puballtables:bool pubinsert pubupdate pubdelete
  pubtruncate pubviaroot
pg_publication_namespace=6237 oid:oid pnpubid pnnspid
pg_publication_rel=6106 oid:oid prpubid prrelid prqual:pg_node_tree prattrs:int2vector
pg_range=3541 rngtypid:oid rngsubtype rngmultitypid rngcollation rngsubopc rngcanonical:regproc rngsubdiff
pg_rewrite=2618 oid:oid rulename:name ev_class:oid ev_type:char ev_enabled is_instead:bool
  ev_qual:pg_node_tree ev_action
pg_roles=12000 rolname:name rolsuper:bool rolinherit rolcreaterole rolcreatedb rolcanlogin rolreplication
  rolconnlimit:int4 rolpassword:text rolvaliduntil:timestamptz rolbypassrls:bool rolconfig:_text oid:oid
pg_sequence=2224 seqrelid:oid seqtypid seqstart:int8 seqincrement seqmax seqmin seqcache seqcycle:bool
pg_settings=12104 name:text setting unit category short_desc extra_desc context vartype source min_val max_val
  enumvals:_text boot_val:text reset_val sourcefile sourceline:int4 pending_restart:bool
pg_shdescription=2396 objoid:oid classoid description:text
pg_statio_all_tables=12169 relid:oid schemaname:name relname heap_blks_read:int8 heap_blks_hit idx_blks_read
  idx_blks_hit toast_blks_read toast_blks_hit tidx_blks_read tidx_blks_hit
pg_stat_user_tables=12161 relid:oid schemaname:name relname seq_scan:int8 seq_tup_read idx_scan idx_tup_fetch
  n_tup_ins n_tup_upd n_tup_del n_tup_hot_upd n_live_tup n_dead_tup n_mod_since_analyze n_ins_since_vacuum
  last_vacuum:timestamptz last_autovacuum last_analyze last_autoanalyze vacuum_count:int8 autovacuum_count
  analyze_count autoanalyze_count
pg_statistic_ext=3381 oid:oid stxrelid stxname:name stxnamespace:oid stxowner stxstattarget:int4
  stxkeys:int2vector stxkind:_char stxexprs:pg_node_tree
pg_tables=12033 schemaname:name tablename tableowner tablespace hasindexes:bool hasrules hastriggers
  rowsecurity
pg_tablespace=1213 oid:oid spcname:name spcowner:oid spcacl:_aclitem spcoptions:_text
pg_trigger=2620 oid:oid tgrelid tgparentid tgname:name tgfoid:oid tgtype:int2 tgenabled:char tgisinternal:bool
  tgconstrrelid:oid tgconstrindid tgconstraint tgdeferrable:bool tginitdeferred tgnargs:int2 tgattr:int2vector
  tgargs:bytea tgqual:pg_node_tree tgoldtable:name tgnewtable
pg_type=1247 oid:oid typname:name typnamespace:oid typowner typlen:int2 typbyval:bool typtype:char typcategory
  typispreferred:bool typisdefined typdelim:char typrelid:oid typsubscript:regproc typelem:oid typarray
  typinput:regproc typoutput typreceive typsend typmodin typmodout typanalyze typalign:char typstorage
  typnotnull:bool typbasetype:oid typtypmod:int4 typndims typcollation:oid typdefaultbin:pg_node_tree
  typdefault:text typacl:_aclitem
pg_user=12014 usename:name usesysid:oid usecreatedb:bool usesuper userepl usebypassrls passwd:text
  valuntil:timestamptz useconfig:_text
pg_views=12028 schemaname:name viewname viewowner definition:text
columns=13295 table_catalog:name table_schema table_name column_name ordinal_position:int4
  column_default:varchar is_nullable data_type character_maximum_length:int4 character_octet_length
  numeric_precision numeric_precision_radix numeric_scale datetime_precision interval_type:varchar
  interval_precision:int4 character_set_catalog:name character_set_schema character_set_name collation_catalog
  collation_schema collation_name domain_catalog domain_schema domain_name udt_catalog udt_schema udt_name
  scope_catalog scope_schema scope_name maximum_cardinality:int4 dtd_identifier:name
  is_self_referencing:varchar is_identity identity_generation identity_start identity_increment
  identity_maximum identity_minimum identity_cycle is_generated generation_expression is_updatable
constraint_column_usage=13300 table_catalog:name table_schema table_name column_name constraint_catalog
  constraint_schema constraint_name
key_column_usage=13329 constraint_catalog:name constraint_schema constraint_name table_catalog table_schema
  table_name column_name ordinal_position:int4 position_in_unique_constraint
referential_constraints=13339 constraint_catalog:name constraint_schema constraint_name
  unique_constraint_catalog unique_constraint_schema unique_constraint_name match_option:varchar update_rule
  delete_rule
schemata=13382 catalog_name:name schema_name schema_owner default_character_set_catalog
  default_character_set_schema default_character_set_name sql_path:varchar
sequences=13386 sequence_catalog:name sequence_schema sequence_name data_type:varchar numeric_precision:int4
  numeric_precision_radix numeric_scale start_value:varchar minimum_value maximum_value increment cycle_option
table_constraints=13411 constraint_catalog:name constraint_schema constraint_name table_catalog table_schema
  table_name constraint_type:varchar is_deferrable initially_deferred enforced nulls_distinct
tables=13425 table_catalog:name table_schema table_name table_type:varchar self_referencing_column_name:name
  reference_generation:varchar user_defined_type_catalog:name user_defined_type_schema user_defined_type_name
  is_insertable_into:varchar is_typed commit_action
"""


class Relation(NamedTuple):
    schema: str
    oid: int
    columns: dict[str, str]
    """Each column's PostgreSQL type, by column name."""


def _relations() -> Iterator[tuple[str, Relation]]:
    for line in _LISTED.replace("\n  ", " ").strip().splitlines():
        head, *words = line.split()
        name, oid = head.split("=")
        columns, kind = {}, ""
        for word in words:
            column, _, given = word.partition(":")
            columns[column] = kind = given or kind
        yield (
            name,
            Relation("pg_catalog" if name.startswith("pg_") else "information_schema", int(oid), columns),
        )


RELATIONS = dict(_relations())
