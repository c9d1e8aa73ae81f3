from stele.client.local import open as open
from stele.client.local import open_async as open_async

__version__: str
