//go:build suite

package systemd

import (
	"os"
	"syscall"
	"testing"
)

const volumesPage = "docs/operations/install.md"

// attachVolume gives the machine a new ext4 file system at /volume. A machine may not mount a
// device itself, so the tests bind /volume where an operator would mount the device.
func (l *lab) attachVolume(m *machine) {
	m.t.Helper()
	disk := m.root + ".volume"
	must(m.t, os.Mkdir(m.root+"/volume", 0o755))
	l.host("mkfs.ext4", "-q", disk, "2G")
	m.halt()
	l.host("mount", "-o", "loop", disk, m.root+"/volume")
	m.t.Cleanup(func() { must(m.t, syscall.Unmount(m.root+"/volume", syscall.MNT_DETACH)) })
	m.start()
}

// The node is moved to a volume by the manual. At the next boot it waits for the volume, and doesn't
// start on the empty directory below it. A purge empties the volume.
func TestDataOnAVolumeFromFstab(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	m := s.nodes[0]
	s.run("fencepost kv put key kept --token $(fencepost acquire job -o token --ttl 1h)")
	s.attachVolume(m)
	s.awaitHealthy()

	// The unit late-disk stands for a device that appears long after the boot.
	m.write("/etc/systemd/system/late-disk.service", "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nRemainAfterExit=yes\n"+
		"ExecStart=sh -c 'until test -e /root/disk-is-there; do sleep 0.2; done'\n")
	m.write("/etc/fstab", "/volume /var/lib/fencepost none bind,nofail,x-systemd.requires=late-disk.service 0 0\n")
	move := commandsAfter(t, volumesPage, "### Move a node's data to a volume", "n1$")
	m.run("touch disk-is-there\n" + move)
	if _, err := m.try(move); err == nil {
		t.Fatal("a repeated move has put the outdated data back")
	}
	s.awaitHealthy()
	m.want("stat -c '%U %a' /volume; ls -d /volume/lost+found /volume/node.json", "fencepost 700\n/volume/lost+found\n/volume/node.json")

	m.run("rm disk-is-there")
	m.halt()
	m.powerOn()
	m.await("systemctl is-active ssh && systemctl list-jobs | grep 'fencepost.service.*waiting'")
	m.want("ls -A /var/lib/fencepost; touch disk-is-there", "")
	s.awaitHealthy()
	m.want(asAdmin+"fencepost kv get key", "kept")

	m.run("apt-get purge -y fencepost")
	m.want("find /volume -type f; stat -c %U /volume; dpkg --audit; getent passwd fencepost || true", "root")
}

// A new node gets an empty volume that belongs to root, and that something other than systemd mounts.
func TestDataOnAVolumeThatAScriptMounts(t *testing.T) {
	t.Parallel()
	s := newSite(t, current, 1)
	m := s.nodes[0]
	s.attachVolume(m)
	s.runInit()
	m.write("/etc/systemd/system/fencepost.service.d/override.conf", blockAfter(t, volumesPage, "### A volume that a script mounts"))
	m.run("mkdir /var/lib/fencepost; systemctl enable fencepost; ! systemctl start fencepost")

	for boot := range 2 {
		m.want("systemctl show --value -p AssertResult -p ActiveState fencepost; ls -A /var/lib/fencepost", "inactive\nno")
		m.run("mount --bind /volume /var/lib/fencepost; systemctl start fencepost")
		s.awaitHealthy()
		if boot == 0 {
			s.run("fencepost kv put key kept --token $(fencepost acquire job -o token --ttl 1h)")
			m.reboot()
		}
	}
	m.want(asAdmin+"fencepost kv get key", "kept")
}

// The unit's sandbox lets the node write below /var/lib/fencepost only. The manual's line for
// /etc/fstab brings a directory of another disk there.
func TestDataInADirectoryOfAnotherDisk(t *testing.T) {
	t.Parallel()
	s := newSite(t, current, 1)
	m := s.nodes[0]
	m.write("/etc/fstab", blockAfter(t, volumesPage, "### A directory on another disk"))
	m.run("mkdir -p /srv/fencepost; systemctl daemon-reload")
	s.runInit()
	s.enable()
	m.want("stat -c %U /srv/fencepost/node.json", "fencepost")
}
