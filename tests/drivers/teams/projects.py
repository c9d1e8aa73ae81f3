"""The three programs, and the edits of their models from which each tool generates a migration.

All make the same five edits:

1. two columns that are NOT NULL and have a default;
2. a new table, and a foreign key to it;
3. a nullable column becomes NOT NULL;
4. an index and a unique constraint;
5. a dropped column, and a longer varchar. Django also alters a foreign key.
"""

import os
import shutil
import sys
from pathlib import Path

from tests.drivers.programs import run
from tests.outside.programs import program
from tests.required import lacking


class Project:
    """A copy of a program. An edit maps texts of the file `models` to their replacements."""

    source: str
    models: str
    edits: tuple[dict[str, str], ...]
    command: tuple[str, ...]
    fills_nulls = False
    """Whether the tool replaces nulls when a column becomes NOT NULL."""

    def __init__(self, folder):
        self.folder = shutil.copytree(Path(__file__).parent / self.source, folder)
        self.install()
        self.build()

    def install(self):
        pass

    def build(self):
        pass

    def edit(self, replacements):
        path = self.folder / self.models
        text = path.read_text()
        for old, new in replacements.items():
            assert text.count(old) == 1, old
            text = text.replace(old, new)
        path.write_text(text)
        self.build()


class Django(Project):
    source, models, command = "with_django", "bank/models.py", (sys.executable, "-B", "main.py")
    fills_nulls = True
    edits = (
        {
            "    memo =": """\
    settled = models.BooleanField(default=False)
    currency = models.CharField(max_length=3, default="EUR")
    memo ="""
        },
        {
            "class Payment(": """\
class Batch(models.Model):
    name = models.TextField()

    class Meta:
        db_table = "batches"

class Payment(""",
            "    memo =": "    batch = models.ForeignKey(Batch, models.PROTECT, null=True)\n    memo =",
        },
        {"max_length=40, null=True": 'max_length=40, default=""'},
        {
            '"payments"': """"payments"
        indexes = [models.Index(fields=["-created_at"], name="newest")]
        constraints = [models.UniqueConstraint(fields=["payer", "created_at"], name="once")]"""
        },
        {
            "    fax = models.TextField(null=True)\n": "",
            "max_length=40, default": "max_length=200, default",
            '"received"': '"received", null=True',
        },
    )


class Gorm(Project):
    source, models, command = "../../outside/go/gorm", "models.go", ("./payments",)
    edits = (
        {
            "\tMemo ": """\
    Settled bool `gorm:"not null;default:false"`
    Currency string `gorm:"size:3;not null;default:EUR"`
    Memo """
        },
        {
            "type Payment ": "type Batch struct {\nID uint\nName string\n}\n\ntype Payment ",
            " Memo ": " BatchID *uint\nBatch *Batch\nMemo ",
            "&Payment{}": "&Batch{}, &Payment{}",
        },
        {'"size:40"': '"not null;size:40"'},
        {
            'uint   `gorm:"not null': 'uint `gorm:"not null;uniqueIndex:once',
            'Time `gorm:"not null': 'Time `gorm:"not null;uniqueIndex:once;index:newest,sort:desc',
        },
        {"\tFax     *string\n": "", 'size:40"': 'size:200"'},
    )

    def install(self):
        program("gorm")  # Its build has downloaded and compiled the modules.

    def build(self):
        environment = os.environ | {"CGO_ENABLED": "0", "GOPROXY": "off"}
        run("go", "build", "-ldflags=-s", "-o", "payments", cwd=self.folder, env=environment)


class Drizzle(Project):
    source, models, command = "with_drizzle", "schema.js", ("node", "main.js")
    edits = (
        {
            "    memo:": """\
    settled: pg.boolean().notNull().default(false),
    currency: pg.varchar({ length: 3 }).notNull().default("EUR"),
    memo:"""
        },
        {
            "export const payments": """\
export const batches = pg.pgTable("batches", { id: pg.serial().primaryKey(), name: pg.text() });

export const payments""",
            "    memo:": '    batch: pg.integer("batch_id").references(() => batches.id),\n    memo:',
        },
        {"{ length: 40 }),": "{ length: 40 }).notNull(),"},
        {
            "[]": '[pg.index("newest").on(table.created.desc()), '
            'pg.unique("once").on(table.payer, table.created)]'
        },
        {"  fax: pg.text(),\n": "", "memo: pg.varchar({ length: 40 })": "memo: pg.varchar({ length: 200 })"},
    )

    def install(self):
        if shutil.which("npm") is None:
            lacking("needs Node.js 20 with npm")
        run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", cwd=self.folder)
