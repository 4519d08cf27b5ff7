"""Acquiring a lease, renewing it, and noticing its loss."""
