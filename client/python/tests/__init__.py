"""What scripts/tests/conformance does not check. Run pytest in client/python, with the packages in requirements.txt."""
