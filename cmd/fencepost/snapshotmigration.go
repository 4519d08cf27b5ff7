package main

import (
	"fmt"
	"io"

	"fencepost/fsm"
)

// reportMigration says what a restore changes about a backup from before 0.1.0.
func reportMigration(w io.Writer, m *fsm.Migration) {
	if m == nil {
		return
	}
	fmt.Fprintln(w, "This backup is from before 0.1.0. Its keys are restored as open keys: any lease can change them.")
	if len(m.Renamed) > 0 {
		fmt.Fprintln(w, "A name can no longer begin or end with a space, so a restore renames these keys:")
	}
	for _, r := range m.Renamed {
		fmt.Fprintf(w, "  %q becomes %q\n", r.From, r.To)
	}
}
