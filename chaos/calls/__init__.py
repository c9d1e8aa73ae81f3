"""Random calls of the Python clients, with slips and a failing proxy, judged by the journal.

The test makes random calls with both Python clients and the DB-API. The calls include programming mistakes,
cancellations, signed writes and verified writes. They pass through a proxy that drops, repeats, delays or
replaces messages.

The test then compares each call with the journal. A call must commit at most once, and a successful call
must have all its writes in the journal. If an error says that nothing was written, that must be true.
The receipts of a verified write must prove the journal's revisions.
"""
