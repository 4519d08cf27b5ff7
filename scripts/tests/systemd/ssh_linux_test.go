//go:build suite

package systemd

import "testing"

// The tests of the manual's procedures rely on this.
func TestTheOperatorReachesAMachineWithSSHAndSudo(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	n1 := l.node(1)
	operator := l.operator(n1)
	n1.reboot()

	if got, want := operator.runAs("admin", "ssh 10.0.0.1 'echo $(sudo whoami)@$(hostname)'"), "root@n1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
