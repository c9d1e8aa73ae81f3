"""A reader for statements that tests run without a node."""

from node.query.pages import Reader


class ReaderOf(Reader):
    """Answers each request with `page_of`, and a batch as a whole, as a worker's pipe may."""

    def __init__(self, page_of):
        self.read = page_of

    def read_several(self, wanted):
        return [*map(self.read, wanted)]
