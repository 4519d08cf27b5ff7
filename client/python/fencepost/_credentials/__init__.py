"""The token and the TLS context, and the files that they are reloaded from."""
