package endtoend

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// An operator runs the console lines of the manual in a shell, and does what their comments say.
// It copies the folders by hand; scripts/tests/systemd runs the same lines with a push.
// Each machine is a directory, and its address 10.0.0.N becomes two ports on loopback.
type operator struct {
	t         *testing.T
	bin, home string
	jobs      string // the directory with the jobs' token and CA
	ports     []int
	running   map[string]*nodes.Process
	install   string // the line that installs n1's folder
}

func newOperator(t *testing.T) *operator {
	return &operator{t: t, bin: testtools.Program(t), home: t.TempDir(), jobs: t.TempDir(), ports: testtools.Ports(t, 12), running: map[string]*nodes.Process{}}
}

func (o *operator) file(name string) string { return filepath.Join(o.home, "fencepost-cluster", name) }

func (o *operator) api(name string) string  { return fmt.Sprint("127.0.0.1:", o.ports[name[1]-'1']) }
func (o *operator) raft(name string) string { return fmt.Sprint("127.0.0.1:", o.ports[name[1]-'1'+6]) }

func (o *operator) members() []string { return slices.Sorted(maps.Keys(o.running)) }

func (o *operator) urls() (urls []string) {
	for _, name := range o.members() {
		urls = append(urls, "https://"+o.api(name))
	}
	return urls
}

func (o *operator) sh(dir, script string, env ...string) {
	o.t.Helper()
	sh := exec.Command("sh", "-ec", script)
	sh.Dir, sh.Env = dir, append(append(os.Environ(), "PATH="+filepath.Dir(o.bin)+":"+os.Getenv("PATH"), "FENCEPOST_TIMEOUT=2m"), env...)
	if out, err := sh.CombinedOutput(); err != nil {
		o.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (o *operator) withPorts(line string) string {
	return regexp.MustCompile(`n\d=10\.0\.0\.\d`).ReplaceAllStringFunc(line, func(node string) string {
		return node[:3] + o.api(node) + strings.TrimPrefix(o.raft(node), "127.0.0.1")
	})
}

// setUp follows "Init, copy, start".
func (o *operator) setUp() {
	o.t.Helper()
	lines := consoleLines(o.t, "docs/operations/install.md", "Init, copy, start")
	byHand := consoleLines(o.t, "docs/operations/push.md", "Copy by hand")
	got := []string{lines[1], byHand[0], lines[3]}
	want := []string{"$ cd fencepost-cluster", "$ scp -r nodes/n1 10.0.0.1:", "$ export FENCEPOST_CONFIG=$PWD/admin/fencepost.yaml"}
	if !slices.Equal(got, want) {
		o.t.Fatalf("the manual has %q, and this test does %q", got, want)
	}
	o.install = strings.NewReplacer("n1$ sudo ", "", "-o fencepost ", "", "/etc/", "etc/").Replace(byHand[1])
	o.sh(o.home, o.withPorts(strings.TrimPrefix(lines[0], "$ ")))
	o.follow(lines[2])
	o.follow(lines[4:]...)
	o.giveJobs("payroll.token", "admin/api-ca.crt")
}

// follow runs the lines of the admin.
func (o *operator) follow(lines ...string) {
	o.t.Helper()
	for _, line := range lines {
		o.t.Log(line)
		script, comment, _ := strings.Cut(strings.TrimPrefix(line, "$ "), " # ")
		switch {
		case strings.Contains(script, "cluster status"):
			o.awaitVoters()
		case strings.Contains(script, "init push"):
			o.pushByHand(strings.Contains(script, "--start"))
		case strings.Contains(script, "systemctl disable --now"):
			o.stop("n" + strings.TrimPrefix(strings.Fields(script)[1], "10.0.0."))
		default:
			o.asAdmin(o.withPorts(script))
		}
		if strings.Contains(comment, "admin/api-ca.crt to all clients") {
			o.giveJobs("admin/api-ca.crt")
		}
		if strings.Contains(comment, "give the jobs the new token") {
			o.giveJobs("payroll.token")
		}
	}
}

func (o *operator) asAdmin(script string) {
	o.t.Helper()
	o.sh(o.file(""), script, "FENCEPOST_CONFIG="+o.file("admin/fencepost.yaml"))
}

// pushByHand does what the manual offers in place of 'fencepost init push'.
func (o *operator) pushByHand(start bool) {
	o.t.Helper()
	o.copyFolders()
	if start {
		folders, _ := filepath.Glob(o.file("nodes/*"))
		for _, folder := range folders {
			if name := filepath.Base(folder); o.running[name] == nil {
				o.start(name)
			}
		}
		o.awaitVoters()
	}
	o.asAdmin("fencepost auth wait")
	awaitCertificates(o)
}

func (o *operator) stop(name string) {
	o.t.Helper()
	if err := o.running[name].Terminate(); err != nil {
		o.t.Fatal(err)
	}
	delete(o.running, name)
}

func (o *operator) copyFolders() {
	o.t.Helper()
	folders, _ := filepath.Glob(o.file("nodes/*"))
	for _, folder := range folders {
		name := filepath.Base(folder)
		o.sh(o.home, `mkdir -p $NODE/etc/fencepost; cp -r "$FOLDER" $NODE/; cd $NODE; `+strings.ReplaceAll(o.install, "n1", name), "NODE="+name, "FOLDER="+folder)
	}
}

func (o *operator) giveJobs(files ...string) {
	o.t.Helper()
	for _, name := range files {
		o.sh(o.jobs, `cp "$FILE" next; mv next `+filepath.Base(name), "FILE="+o.file(name))
	}
}

// start runs the command of the systemd unit. Its timeouts suit a busy machine.
func (o *operator) start(name string) {
	o.t.Helper()
	unit, err := os.ReadFile("../../../deploy/fencepost.service")
	if err != nil {
		o.t.Fatal(err)
	}
	args := strings.Fields(string(regexp.MustCompile(`(?m)^ExecStart=\S+ (.*)`).FindSubmatch(unit)[1]))
	for i, arg := range args {
		if filepath.IsAbs(arg) {
			args[i] = filepath.Join(o.home, name, arg)
		}
	}
	args = append(append(args, nodes.StableFlags()...), "--disk-bound", "2m", "--waiter-grace", "2m")
	p := &nodes.Process{Name: name, Log: filepath.Join(o.home, name+".log")}
	p.EndWith(o.t)
	if err := p.Launch(exec.Command(o.bin, args...), false); err != nil {
		o.t.Fatal(err)
	}
	o.running[name] = p
}

func (o *operator) awaitVoters() {
	o.t.Helper()
	want, last := fmt.Sprintf("OK: %d of %[1]d voters", len(o.running)), ""
	defer func() {
		if o.t.Failed() {
			o.t.Log("the last status:\n" + last)
		}
	}()
	poll.Eventually(o.t, want, func() bool {
		_, out, errs := cli.Run(o.t, "", "cluster", "status", "--config", o.file("admin/fencepost.yaml"))
		last = cmp.Or(out, errs)
		return strings.HasPrefix(out, want)
	})
}
