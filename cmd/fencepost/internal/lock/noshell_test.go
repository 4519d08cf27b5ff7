//go:build unix

package lock

import (
	"errors"
	"os"
	"testing"
)

func TestOnlyACommandLineGetsTheShellHint(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(os.Mkdir("My Jobs", 0o700), os.WriteFile("not in PATH", nil, 0o700), os.WriteFile("job", nil, 0o700))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{
		"echo hi": true, "./job --full": true, "cd /tmp && make": true, "A=1 job": true, "date>/tmp/now": true, "$HOME/job": true,
		"no-such-job": false, "/no/such/job": false, "/opt/My App/run": false, "/opt/R&D/run": false, "./my job.sh": false,
		"My Jobs/missing": false, "not in PATH": false,
	} {
		if got := isShellLine(name); got != want {
			t.Errorf("%q: got %t, want %t", name, got, want)
		}
	}
}
