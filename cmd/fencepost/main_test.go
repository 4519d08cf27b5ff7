package main

import (
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.WaitingMain(m) }
