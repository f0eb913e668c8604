"""The compiled path of a request that one attempt serves."""
