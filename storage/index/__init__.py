"""Secondary indexes: documents in the order of some of their fields."""

from stele.format.deprecation import moved

for _name in ("building", "erasing", "writes"):
    moved(f"storage.index.{_name}", f"storage.apply.index_{_name}")
moved("storage.index.encoding", "stele.format.index_keys")
