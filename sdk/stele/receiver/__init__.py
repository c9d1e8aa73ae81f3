"""A receiver of logs over HTTP, which stores each record as a document of a write-once table.

Log shippers look only at the status of a response, and drop their records after most errors. The receiver
therefore has its own statuses. It answers 503 for a failure that may pass, because OTLP's senders retry that
status.

A sender cannot repair a refused record, so the receiver never refuses a record because of its content. Two
identical lines can be separate events, so the receiver stores both if they have no id. A duplicate does less
harm than a lost event. Keys begin with the time where possible, which makes a range of time a range of keys.
There is no listener for syslog or gRPC, because log shippers already accept those protocols.
"""
