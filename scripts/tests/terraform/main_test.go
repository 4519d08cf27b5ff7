//go:build integrations

package terraform

import (
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }
