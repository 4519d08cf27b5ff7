package manual

import (
	"testing"

	"fencepost/scripts/cmd/gendocs/metrics"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// The page lists what a real node serves.
func TestReferenceOfMetrics(t *testing.T) {
	t.Parallel()
	page, err := metrics.Page(t.Context(), testtools.Program(t))
	if err != nil {
		t.Fatal(err)
	}
	testdocs.WantUpToDate(t, metrics.Path, page)
}
