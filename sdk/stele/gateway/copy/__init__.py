"""COPY to and from the client."""
