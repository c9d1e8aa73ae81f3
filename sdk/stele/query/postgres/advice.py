"""How users of common frameworks go on without the features that Stele lacks.

These texts are part of an error's message, because most libraries do not show its hint.
"""

DELETES = (
    "mark the row as deleted instead, or drop every foreign key to the table, which ends their checks "
    "(Django: db_constraint=False; GORM: DisableForeignKeyConstraintWhenMigrating and DropConstraint; "
    "Drizzle: omit references(); JPA: ConstraintMode.NO_CONSTRAINT and ALTER TABLE … DROP CONSTRAINT)"
)
SEQUENCES = (
    "use a serial or identity column (Django: BigAutoField; GORM: the tag autoIncrement; "
    "Drizzle: generatedAlwaysAsIdentity(); JPA: GenerationType.IDENTITY)"
)
ADVISORY_LOCKS = (
    "Stele has no advisory locks, so lock by inserting a row with a primary key "
    "(golang-migrate: the URL pgx4://…?x-lock-strategy=table&stele.commit_in_parts=on; "
    "Flyway: the class FlywayOnStele from Stele's examples/spring-payments)"
)
