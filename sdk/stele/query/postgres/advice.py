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
