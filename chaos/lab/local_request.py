"""A program that sends one request from a node's own host, where no partition blocks it.

It reads the request as JSON, and prints the status and the body, or null without a response.
"""

import json
import sys
from http.client import HTTPConnection, HTTPException


def main() -> None:
    address, timeout_s, method, path, body, headers = json.load(sys.stdin)
    connection = HTTPConnection(address, timeout=timeout_s)
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        answer = response.status, json.loads(response.read() or b"{}")
    except (OSError, HTTPException):
        json.dump(None, sys.stdout)
    else:
        json.dump(answer, sys.stdout)


if __name__ == "__main__":
    main()
