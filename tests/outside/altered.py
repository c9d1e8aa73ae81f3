"""A server that alters one of a node's responses, for readers that must notice."""

import http.server
import threading
from contextlib import contextmanager


def flip(at):
    return lambda body: body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :]


@contextmanager
def altered(node, path, change):
    """The URL of a proxy of the node, which applies `change` to the body if a request ends in `path`."""

    class Liar(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            headers = {name: value for name, value in self.headers.items() if name == "Authorization"}
            answer = node.ask("GET", self.path, headers=headers)
            body = change(answer.body) if self.path.endswith(path) else answer.body
            self.send_response(answer.status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Liar) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
