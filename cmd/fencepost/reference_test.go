package main

import (
	"testing"

	"fencepost/cmd/fencepost/internal/reference"
	"fencepost/scripts/testkit/testdocs"
)

func TestReferenceOfCommands(t *testing.T) {
	root := newRootCommand(&environment{timeout: defaultTimeout})
	testdocs.WantUpToDate(t, reference.Path, reference.Page(root))
}
