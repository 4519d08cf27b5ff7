//go:build suite

package packaging

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

func TestReleaseWarnsOfAnOlderGoThanTheNamedOne(t *testing.T) {
	testtools.Need(t, "dpkg-deb")
	maintainer := shell{t, checkout.Copy(t), nil}.with("GOTOOLCHAIN=local")
	own := maintainer.run("go", "env", "GOVERSION")
	for named, warns := range map[string]bool{own: false, "go1.100.0": true} {
		maintainer.run("go", "mod", "edit", "-toolchain="+named)
		out := maintainer.run("sh", "-c", "make -s release ARCHITECTURES="+runtime.GOARCH+" 2>&1")
		if !strings.Contains(out, "building with "+own) || strings.Contains(out, "is older than "+named) != warns {
			t.Errorf("with %s named, want %s printed, and a warning: %t. Got:\n%s", named, own, warns, out)
		}
	}
}

// Whoever builds a release again, somewhere else and at another time, gets the same bytes. The programs
// need no library of the system, and the manuals are complete.
func TestReleaseIsReproducible(t *testing.T) {
	testtools.Need(t, "dpkg-deb")
	script := "umask 077; make -s release"
	machines := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}
	if testing.Short() { // another architecture needs everything compiled again
		machines = map[string]elf.Machine{runtime.GOARCH: machines[runtime.GOARCH]}
		script += " ARCHITECTURES=" + runtime.GOARCH
	}
	var sums []string
	var dir string
	for _, env := range [][]string{{"TZ=UTC", "LC_ALL=C"}, {"TZ=Asia/Tokyo", "LC_ALL=C.UTF-8"}} {
		dir = checkout.Copy(t)
		cmd := exec.Command("sh", "-c", script)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		sums = append(sums, readText(t, filepath.Join(dir, "dist/SHA256SUMS")))
	}
	if sums[0] != sums[1] {
		t.Errorf("the first time:\n%s, the second time:\n%s", sums[0], sums[1])
	}
	v := checkout.Version(t)
	deb := strings.Replace(v, "-", "~", 1)
	var names []string
	for _, line := range strings.Split(strings.TrimSpace(sums[0]), "\n") {
		names = append(names, strings.Fields(line)[1])
	}
	var want []string
	for arch := range machines {
		want = append(want, "fencepost_"+deb+"_"+arch+".deb", "fencepost_"+v+"_linux_"+arch+".tar.gz")
	}
	slices.Sort(names)
	slices.Sort(want)
	if !slices.Equal(names, want) {
		t.Errorf("a release has %q, want %q", names, want)
	}
	for arch, machine := range machines {
		name := "fencepost_" + v + "_linux_" + arch
		if out, err := exec.Command("tar", "-C", dir, "-xf", filepath.Join(dir, "dist", name+".tar.gz")).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		checkManual(t, filepath.Join(dir, name))
		shell{t, dir, nil}.run("dpkg-deb", "--extract", "dist/fencepost_"+deb+"_"+arch+".deb", arch)
		checkManual(t, filepath.Join(dir, arch, "usr/share/doc/fencepost"))
		program, err := elf.Open(filepath.Join(dir, name, "fencepost"))
		if err != nil {
			t.Fatal(err)
		}
		defer program.Close()
		if libraries, err := program.ImportedLibraries(); err != nil || len(libraries) > 0 || program.Machine != machine {
			t.Errorf("%s is for %v and needs %q, %v", name, program.Machine, libraries, err)
		}
	}
}
