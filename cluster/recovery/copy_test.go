package recovery

import (
	"testing"

	"fencepost/cluster/datadir"
)

func TestP9_RecoveryReportsThatItsDirectoryIsACopy(t *testing.T) {
	const evidence = "another node with its identity has answered at n3:7101"
	dir := survivor(t)
	id, err := datadir.ReadIdentity(dir)
	if err != nil {
		t.Fatal(err)
	}
	id.Copy = evidence
	if err := (&datadir.Dir{Path: dir}).Save(id); err != nil {
		t.Fatal(err)
	}

	report, err := mustRecover(t, dir, 0, nil)

	if err != nil || report.Copy != evidence {
		t.Errorf("got %q and %v, want %q", report.Copy, err, evidence)
	}
}
