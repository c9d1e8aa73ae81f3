"""How users of common frameworks go on without the features that Stele lacks.

These texts are part of an error's message, because most libraries do not show its hint.
"""

DELETES = (
    "to allow deletes, convert each such foreign key in PostgreSQL's dialect: "
    "ALTER TABLE … DROP CONSTRAINT …, ADD CONSTRAINT … FOREIGN KEY …, "
    "in one statement or transaction. A key on nested fields, or to a table without a primary key, "
    "can only be dropped"
)
EXTENSIONS = (
    "if nothing uses the extension, leave the statement out "
    '(Rails: the line enable_extension "plpgsql" in db/schema.rb)'
)
SEQUENCES = (
    "use a serial or identity column (Django: BigAutoField; GORM: the tag autoIncrement; "
    "Drizzle: generatedAlwaysAsIdentity(); JPA: GenerationType.IDENTITY)"
)
