"""The state that a cluster reaches after any transition."""

import json
from http.client import HTTPConnection, HTTPException

from tests.waiting import eventually


def settled(urls):
    """The leader's id, once these nodes have the same leader, applied index and keys."""
    urls = list(urls)

    def leader():
        views = [_get(url, "/v1/cluster") for url in urls]
        keys = [_get(url, "/v1/cluster/keys") for url in urls]
        if None in views or None in keys or any(_get(url, "/readyz") is None for url in urls):
            return None
        ids = {each["node"] for each in views}
        voters = ids & {each["id"] for each in views[0]["members"] if each["voter"]}
        return (
            len({(each["leader"], each["applied_index"]) for each in views}) == 1
            and all(voters <= {replica["node"] for replica in each["replicas"]} for each in keys)
            and views[0]["leader"] in ids
            and views[0]["leader"]
        )

    return eventually(leader, "the cluster has settled")


def _get(url, path):
    connection = HTTPConnection(url.removeprefix("http://"), timeout=30)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else None
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()
