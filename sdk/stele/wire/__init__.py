"""Responses of the HTTP API, which nodes encode and clients decode.

Clients ignore unknown members of newer nodes. Times are in UTC with microseconds. `seq` counts blocks from 0,
and `version` counts the revisions of one document from 0.
"""
