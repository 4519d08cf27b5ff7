//go:build suite

package terraform

import (
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }
