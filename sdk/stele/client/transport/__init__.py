"""HTTP requests to the cluster: endpoints, connections, retries and deadlines."""
