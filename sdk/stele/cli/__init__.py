"""The `stele` command line.

Exit codes are in exits.py, common settings in connection.py.
"""

from stele.format.deprecation import moved

moved("stele.cli.columns", "stele.load.columns", "stele.load.cells", "stele.load.inference")
moved("stele.cli.json_values", "stele.load.json_values")
moved("stele.cli.records", "stele.load.records", "stele.load.keys", "stele.load.table_records")
moved("stele.cli.sources", "stele.load.sources", "stele.cli.documents")
moved("stele.cli.standard_input", "stele.load.standard_input")
moved("stele.cli.tables", "stele.load.csv_file", "stele.load.tables")
moved("stele.cli.streams", "stele.cli.standard_streams")
moved("stele.cli.late_erasures", "stele.journal.exporting")
moved("stele.cli.qldb_held", "stele.qldb.held_blocks")
moved("stele.cli.qldb_layout", "stele.qldb.import_layout")
moved("stele.cli.qldb_tables", "stele.qldb.ledger_tables")
