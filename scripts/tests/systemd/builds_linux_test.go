//go:build suite

package systemd

import (
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// A version has a Debian package, which every machine finds at its path.
type version struct{ name, commit string }

var (
	v010     = version{"0.1.0", "28f7d6ae82104d1a4321868c75f1c198bb43e082"}
	v020     = version{"0.2.0", "90f177254a181252384ae801ca39ac292c09df70"}
	vNfpm    = version{"b602d08", "b602d08befbfb585a854cd9930e89d0a6ba47346"} // the first package that nfpm made
	releases = testtools.Sample([]version{vNfpm, v010, v020})                 // in this order, it shares builds with the compatibility suite
	v060     = version{"0.6.0", "e5a6907490c30c063ec27643da79f93b3e6d9219"}   // in every run: the last whose push sets no join-only
	current  = version{name: "current"}
)

// need skips a test unless the sample has all of these releases.
func need(t *testing.T, versions ...version) {
	for _, v := range versions {
		if !slices.Contains(releases, v) {
			t.Skip("SAMPLE_SEED has chosen another release")
		}
	}
}

func (v version) path() string { return "/packages/" + v.name + ".deb" }

// imageScript makes the root file system that all machines share. Each machine gets its own
// identity when it first boots. The servers other than sshd are off until a test starts them.
const imageScript = `
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Identifier: Packages' 'Codename: bookworm' 'Origin: Debian' | sed -n 1p)
unshare --mount --pid --fork --kill-child --mount-proc debootstrap --variant=minbase \
  --include=systemd,systemd-sysv,dbus,sudo,curl,procps,openssh-server,openssh-client,cron,nginx,haproxy bookworm . $mirror
chmod 755 .
systemctl --root=. disable cron nginx haproxy
systemctl --root=. mask console-getty.service systemd-logind.service apt-daily.timer apt-daily-upgrade.timer \
  dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer
chroot . useradd --create-home --shell /bin/bash admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/admin
rm -rf var/lib/apt/lists/* var/cache/apt/archives/*.deb etc/ssh/ssh_host_*
truncate --size 0 etc/apt/sources.list etc/machine-id etc/resolv.conf
`

func buildImage(ctx context.Context, cache string) (string, error) {
	dir := filepath.Join(cache, fmt.Sprintf("image-%08x", crc32.ChecksumIEEE([]byte(imageScript))))
	return dir, buildOnce(ctx, dir, imageScript)
}

// The programs are built with the flags of the compatibility suite, so that both share Go's build cache.
const (
	releaseScript = `
git -C "$ROOT" archive "$COMMIT" | tar x
go build -buildvcs=false -ldflags=-s -o program ./cmd/fencepost
` + packageScript

	// Without a commit in its version, the package would be no newer than others of this development cycle.
	currentScript = `
git -C "$ROOT" ls-files -z --cached --others --exclude-standard | tar -C "$ROOT" --null --ignore-failed-read -T - -c | tar x
go build -C "$ROOT" -buildvcs=false -ldflags=-s -o "$PWD/program" ./cmd/fencepost
SOURCE_COMMIT=$(git -C "$ROOT" rev-parse HEAD)
export SOURCE_COMMIT
` + packageScript

	// Compression would take longer than all the rest.
	packageScript = `
find . -name nfpm.yaml -exec sed -i 's/compression: xz/compression: none/' {} +
DPKG_DEB_COMPRESSOR_TYPE=none scripts/deb.sh program
mv dist/*.deb fencepost.deb
`
)

// buildPackages puts the package of each version into dir. Each is made by its own commit's script.
func buildPackages(ctx context.Context, cache, dir string) error {
	root, err := filepath.Abs("../../..")
	if err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	for _, v := range append([]version{current, v060}, releases...) {
		script := releaseScript
		source := filepath.Join(cache, v.name)
		if v == current {
			script = currentScript
			source = filepath.Join(dir, "source") // several working trees may share the cache
		}
		if err := buildOnce(ctx, source, script, "ROOT="+root, "COMMIT="+v.commit); err != nil {
			return fmt.Errorf("building the package of %s: %w", v.name, err)
		}
		content, err := os.ReadFile(filepath.Join(source, "fencepost.deb"))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, v.name+".deb"), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// buildOnce fills dir by running a script in it, unless dir exists. A build that fails leaves nothing.
func buildOnce(ctx context.Context, dir, script string, env ...string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	unfinished, err := os.MkdirTemp(filepath.Dir(dir), "unfinished-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(unfinished)

	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = unfinished
	cmd.Env = append(cmd.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	if err := os.Rename(unfinished, dir); err != nil && !os.IsExist(err) { // another run may have been faster
		return err
	}
	return nil
}
