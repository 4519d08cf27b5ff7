"""The client's auth token and TLS context, and the files from which they are reloaded. "Token" here means the auth
token."""
