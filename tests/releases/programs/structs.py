"""Print the fields of the structs in the log and in rows."""

import json

import msgspec

from storage import commands, ledger_state, rows


def fields_in(names):
    structs = {name: each for name, each in names.items() if isinstance(each, type(msgspec.Struct))}
    return {name: list(each.__struct_fields__) for name, each in structs.items()}


COMMANDS = fields_in({**vars(commands), "CatalogueEntry": ledger_state.CatalogueEntry})
ROWS = fields_in(vars(rows))

if __name__ == "__main__":
    from storage.apply.machine import LATEST_VERSION
    from storage.store import STORE_FORMAT

    print(json.dumps({f"protocol-{LATEST_VERSION}": COMMANDS, STORE_FORMAT.decode(): ROWS}))
