//go:build suite

package packaging

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

// The Debian package is installed into a copy of this machine's file system. Its service's command
// runs with its user and configuration, and so does the backup's, against a node with TLS and
// permissions. 'remove' keeps what belongs to the node, 'purge' only the backups.
func TestDebianPackage(t *testing.T) {
	testtools.Need(t, "dpkg-deb", "systemd-sysusers")
	// The namespace has no network.
	if out, err := exec.Command("go", "tool", "-C", filepath.Join(checkout.Root(t), "deploy/debian/nfpm"), "-n", "nfpm").CombinedOutput(); err != nil {
		t.Fatalf("building nfpm: %v\n%s", err, out)
	}
	sources, ca := checkout.Copy(t), testca.New(t)
	cert, key := ca.Issue(sources, "api", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour), "127.0.0.1")
	out := checkout.RunIsolated(t, sources, `make -s deb
mount -t tmpfs none /mnt; mkdir /mnt/changes /mnt/work /mnt/root
mount -t overlay -o lowerdir=/,upperdir=/mnt/changes,workdir=/mnt/work overlay /mnt/root || { echo @no overlay; exit; }
mount --bind /dev /mnt/root/dev; mount -t proc proc /mnt/root/proc
cp dist/*.deb /mnt/root/fencepost.deb
mkdir /mnt/root/tls; cp deploy/backup.yaml /mnt/root/tls/; cp `+cert+` /mnt/root/tls/api.crt; cp `+key+` /mnt/root/tls/api.key; cp `+ca.Write(sources)+` /mnt/root/tls/api-ca.crt
cat > /mnt/root/trial <<'END'
dpkg -i /fencepost.deb
systemd-analyze verify /usr/lib/systemd/system/fencepost{.service,-backup.service,-backup.timer} && echo @unit
cat > /etc/fencepost/fencepost.yaml <<EOF
server: {name: n1, peers: ["http://127.0.0.1:7001"], expect: 1}
EOF
install -d -m 700 -o fencepost /var/lib/fencepost
dpkg -i /fencepost.deb; grep -q 'expect: 1' /etc/fencepost/fencepost.yaml && echo @upgraded
unit() { sed -n "s/^$1=//p" /usr/lib/systemd/system/fencepost.service; }
setpriv --init-groups --regid "$(unit User)" --reuid "$(unit User)" $(unit ExecStart) &
until fencepost cluster status | grep 'OK: 1 of 1'; do kill -0 $! || exit; sleep 0.2; done; echo @serves
kill $!; wait

cd /etc/fencepost; mv /tls/* .; rmdir /tls
fencepost auth add backup --backup --auth-file auth.yaml > backup.token
chown fencepost api* auth.yaml backup.token; cd /
sed -i 's|^endpoints: .*|endpoints: [https://127.0.0.1:7001]|' /etc/fencepost/backup.yaml
setpriv --init-groups --regid fencepost --reuid fencepost $(unit ExecStart) --peers https://127.0.0.1:7001 --auth-file /etc/fencepost/auth.yaml \
  --tls-cert /etc/fencepost/api.crt --tls-key /etc/fencepost/api.key --tls-ca /etc/fencepost/api-ca.crt &
get() { curl -fsS --cacert /etc/fencepost/api-ca.crt -H "Authorization: Bearer $(cat /etc/fencepost/backup.token)" https://127.0.0.1:7001/$1; }
until get readyz; do kill -0 $! || exit; sleep 0.2; done
unit() { sed -n "s/^$1=//p" /usr/lib/systemd/system/fencepost-backup.service; }
install -d -m "$(unit StateDirectoryMode)" -o "$(unit User)" "/var/lib/$(unit StateDirectory)"
for day in 1 2 3 4 5 6 7 8 9; do
  setpriv --init-groups --regid "$(unit User)" --reuid "$(unit User)" env -i "$(unit Environment)" sh -c "$(unit ExecStart)" || echo @failed
done
get metrics | grep '^fencepost_last_backup_timestamp_seconds [1-9]' && echo @recorded
kill $!; wait
dpkg -r fencepost; ls /etc/fencepost/fencepost.yaml /var/lib/fencepost/node.json && echo @removed
dpkg -P fencepost; echo @purged
echo "@kept $(find /var/lib/fencepost-backups -type f -user root -perm 600 -size +0 | wc -l)"; rm -r /var/lib/fencepost-backups
END
chroot /mnt/root bash /trial; rm /mnt/root/trial /mnt/root/fencepost.deb
cd /mnt/changes; find . ! -type d ! -path './run/*' ! -path './var/l*/dpkg*' ! -name '*-' ! -name .pwd.lock | while read f; do cmp "$f" "/$f" || echo "@left $f"; done
ls -d etc/fencepost var/lib/fencepost; echo @end
`)
	if strings.Contains(out, "@no overlay") {
		testtools.Missing(t, "needs an overlay of the root directory: "+out)
	}
	for _, want := range []string{"@unit", "@upgraded", "@serves", "@recorded", "@removed", "@purged", "@kept 7\n", "@end"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %s:\n%s", want, out)
		}
	}
	if strings.Contains(out, "@failed") || strings.Contains(out, "fencepost: warning") {
		t.Errorf("a backup failed:\n%s", out)
	}
	if strings.Contains(out, "@left") || strings.Count(out, "cannot access") != 2 {
		t.Errorf("it leaves something behind:\n%s", out)
	}
}
