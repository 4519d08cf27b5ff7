//go:build suite

package packaging

import (
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }
