"""The service layer that Stele's API and QLDB's API share. No module here knows HTTP requests.

It handles writes, read views, proofs and statements.
"""
