"""What scripts/tests/conformance does not check. Run python3 -m unittest in client/python, after make build."""
