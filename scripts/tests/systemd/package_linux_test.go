//go:build suite

package systemd

import (
	"testing"
)

// One machine goes through the package's whole life.
func TestInstallRebootBackUpRemoveAndPurge(t *testing.T) {
	t.Parallel()
	s := newSite(t, current, 1)
	m := s.nodes[0]

	t.Log("a new installation starts nothing")
	m.want("ls -A /etc/fencepost; systemctl show --value -p ActiveState -p UnitFileState fencepost", "inactive\ndisabled")
	m.want("systemctl show --value -p ActiveState -p UnitFileState fencepost-backup.timer", "inactive\ndisabled")
	s.runInit()
	s.enable()
	token := s.run("fencepost acquire job --ttl 1h -o token")
	s.run("fencepost kv put key first --token " + token)

	t.Log("the node reloads, and returns after it was killed")
	m.run("systemctl reload fencepost")
	m.await("journalctl -u fencepost | grep 'SIGHUP: reloading'")
	m.run("systemctl kill --signal KILL fencepost")
	m.await("test $(systemctl show --value -p NRestarts fencepost) -gt 0")
	s.awaitHealthy()

	t.Log("the backup unit saves a backup")
	s.addPrincipal("docs/operations/backups.md")
	m.run("systemctl restart fencepost-backup.service; systemctl enable --now fencepost-backup.timer")
	m.run("fencepost snapshot inspect $(ls /var/lib/fencepost-backups/* | tail -n 1)")

	t.Log("after a reboot the lease is still held, and the timer makes up for a night that it missed")
	m.write("/etc/systemd/system/fencepost-backup.timer.d/test.conf", "[Timer]\nRandomizedDelaySec=0\nAccuracySec=1ms\n")
	m.write("/etc/systemd/system/fencepost-backup.service.d/test.conf", "[Service]\nRestartSec=1s\n")
	m.run("systemctl stop fencepost-backup.timer; rm /var/lib/fencepost-backups/*; touch -d '2 days ago' /var/lib/systemd/timers/stamp-fencepost-backup.timer")
	m.reboot()
	s.awaitHealthy()
	s.run("fencepost kv put key second --token " + token)
	m.await("fencepost snapshot inspect $(ls /var/lib/fencepost-backups/* | tail -n 1)")

	t.Log("remove stops everything, and keeps data and configuration")
	m.run("apt-get remove -y fencepost")
	m.want("pgrep -u fencepost || true; find /etc/systemd/system -name 'fencepost*' -type l", "")
	m.install(current)
	s.enable()
	m.want(asAdmin+"fencepost kv get key", "second")

	t.Log("purge leaves only the backups")
	m.run("rm -r /etc/systemd/system/fencepost-backup.*.d; apt-get purge -y fencepost")
	m.want("find /etc /usr /var -name '*fencepost*' -prune; getent passwd fencepost || true; getent group fencepost || true", "/var/lib/fencepost-backups")
	m.want("stat -c '%U %a' /var/lib/fencepost-backups/* | uniq", "root 600")
	m.want("systemctl list-units --all --no-legend 'fencepost*'", "")
}
