package repository

import (
	"os"
	"os/exec"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

// Git for Windows sets core.autocrlf. Scripts must still start, and test data must keep its bytes.
func TestACloneWithAutoCRLFHasTheSameBytes(t *testing.T) {
	testtools.Need(t, "git", "diff")
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `
printf 'a\r\nb\n' >testdata/format/mixed.txt
git init -q
git config core.autocrlf true
git add --all --force
git checkout-index --all --prefix=../clone/
git ls-files -z | xargs -0 cksum >../want
git ls-files -z | (cd ../clone && xargs -0 cksum) | diff ../want -`)
	cmd.Dir = checkout.Copy(t)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %.2000s", err, out)
	}
}
