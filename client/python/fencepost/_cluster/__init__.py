"""Requests to a cluster: the choice of a node, retries and hedging."""
