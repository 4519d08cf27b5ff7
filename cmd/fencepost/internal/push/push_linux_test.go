package push

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/scripts/testkit/testdir"
)

func TestPushInstallsTheFoldersAndCanBeRepeated(t *testing.T) {
	s := newSite(t, 2)
	write(s.here("nodes/n1/backup.token"), "fp_backup\n")
	write(s.here("nodes/n1/data/raft.db"), "of a trial")
	write(s.here("auth.yaml"), read(s.here("auth.yaml"))+"# edited by hand\n")

	before := testdir.Contents(t, s.Path)
	s.changesNothing(Options{DryRun: true, Start: true}, exit.Done, "WOULD INSTALL", "backup.token", "started")
	if testdir.Contents(t, s.Path) != before || read(s.on("n1", "systemctl-calls")) != "" {
		t.Fatal("the dry run has changed the directory, or started a node")
	}

	s.push(Options{}, exit.Done, "once they start, which --start does: n1, n2")
	s.checkInstalled("n1", "n2")
	if got := read(s.on("n2", "etc/auth.yaml")); !strings.Contains(got, "edited by hand") {
		t.Errorf("got the permissions:\n%s", got)
	}
	must(0, os.Chmod(s.on("n1", "etc/raft.key"), 0o644))
	s.push(Options{}, exit.Done, "raft.key")
	for file, want := range map[string]os.FileMode{"raft.key": 0o600, "auth.yaml": 0o600, "backup.token": 0o600, "api-ca.crt": 0o644} {
		if got := must(os.Stat(s.on("n1", "etc/"+file))).Mode(); got != want {
			t.Errorf("%s has mode %s, want %s", file, got, want)
		}
	}
	s.changesNothing(Options{}, exit.Done, "stopped  -")
	if got := read(s.on("n1", "systemctl-calls")); got != "" {
		t.Errorf("unasked: systemctl %s", got)
	}
}

// A repeated 'fencepost auth add backup > backup.token' fails, and leaves the file empty.
func TestAnEmptyBackupTokenReplacesNoGoodOne(t *testing.T) {
	s := newSite(t, 1)
	write(s.here("nodes/n1/backup.token"), "fp_backup\n")
	s.push(Options{}, exit.Done, "backup.token")
	write(s.here("nodes/n1/backup.token"), "")
	s.changesNothing(Options{}, exit.Done)
}

func TestSSHGetsNoSecretAndKeepsItsChecks(t *testing.T) {
	s := newSite(t, 1)
	s.push(Options{SSH: SSH{User: "deploy"}}, exit.Done)
	want := fmt.Sprintf("-T -o ConnectTimeout=60 -o ServerAliveInterval=15 -o ClearAllForwardings=yes -o RemoteCommand=none -o BatchMode=yes -l deploy -F %s -- 127.0.0.1 %s\n", s.machines, loginCommand())
	if got := read(s.machines + "/command-lines"); got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

func TestTextStaysText(t *testing.T) {
	s := newSite(t, 1)
	const odd = "-a 'b' \"c\" $(touch made) `touch made`;\\\n*"
	write(s.here("nodes/n1/"+odd), "content")
	must(0, os.Mkdir(s.on("n1", odd), 0o755))
	s.push(Options{NodeDir: odd}, exit.Done)
	write(s.here("nodes/n1/"+odd), "changed")
	s.push(Options{NodeDir: odd}, exit.Done)
	if got := read(s.on("n1", odd+"/"+odd)); got != "changed" || strings.Contains(testdir.Contents(t, s.machines), "/made") {
		t.Errorf("got %q, or the text was run", got)
	}
}

func TestMachinesThatCannotBeChangedAreNamed(t *testing.T) {
	s := newSite(t, 4)
	s.disconnect("n2")
	write(s.on("n3", "password"), "secret")
	must(0, os.Remove(s.on("n4", "etc")))
	s.push(Options{}, exit.Unavailable, "n2: ssh: connect to host 127.0.0.2", "n3: sudo: a password is required", "n4: the machine has no directory", "finished for n2, n3, n4")
	s.checkInstalled("n1")
	s.push(Options{Nodes: []string{"N1"}}, exit.Done)
	s.push(Options{Nodes: []string{"n5"}}, exit.Usage, `no node "n5"`)
	s.push(Options{Overwrite: []string{"auth.yaml"}}, exit.Usage, "NODE/FILE")
}

func TestSudoGetsItsPasswordOnce(t *testing.T) {
	s := newSite(t, 1)
	const password = ` pa'ss $word\n`
	write(s.on("n1", "password"), password)
	for typed, want := range map[string]string{password: "<nil>", "wrong": "1 incorrect password attempt"} {
		session := must(SSH{Config: s.machines, ConnectTimeout: time.Minute}.dial(t.Context(), host("n1"), false))
		err := session.sendPassword(typed)
		if err == nil {
			_, err = session.call("clock")
		}
		session.close()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("with %q: got %v, want %s", typed, err, want)
		}
	}
}

func TestAChangeOnAMachineStopsThePush(t *testing.T) {
	s := newSite(t, 2)
	s.editPermissions(addPrincipal("leaked"))
	s.editPermissions(addPrincipal("job"))
	s.push(Options{}, exit.Done)
	editFile(s.on("n2", "etc/auth.yaml"), removePrincipal("leaked"))
	own := read(s.on("n2", "etc/auth.yaml"))
	write(s.on("n2", "etc/fencepost.yaml"), read(s.on("n2", "etc/fencepost.yaml"))+"  memory-limit: 1GiB\n")
	must(s.Renew())

	s.changesNothing(Options{}, exit.Refused, "a push would add leaked", "--overwrite n2/auth.yaml --overwrite n2/fencepost.yaml")
	s.changesNothing(Options{Nodes: []string{"n1"}}, exit.Refused, "a push would add leaked")
	s.changesNothing(Options{Overwrite: []string{"n2/auth.yaml"}}, exit.Refused, "fencepost.yaml was changed on the machine")
	s.push(Options{Overwrite: []string{"n2/auth.yaml", "n2/fencepost.yaml"}}, exit.Done, "is saved in")
	s.checkInstalled("n1", "n2")
	if read(s.on("n2", "etc/.replaced/auth.yaml")) != own {
		t.Error("the machine's own file is lost")
	}
}

// Removing the newest principal gives the very file that the directory had before.
func TestARevocationThatRestoresAnEarlierFileIsNotUndone(t *testing.T) {
	s := newSite(t, 1)
	earlier := read(s.here("auth.yaml"))
	s.editPermissions(addPrincipal("leaked"))
	outdated := s.copy()
	s.push(Options{}, exit.Done)

	write(s.on("n1", "etc/auth.yaml"), earlier)
	s.changesNothing(Options{}, exit.Refused, "changed back to an earlier version", "a push would add leaked")

	write(s.here("auth.yaml"), earlier)
	s.push(Options{}, exit.Done)
	outdated.changesNothing(Options{}, exit.Refused, "a push would add leaked")
}

func TestAnOutdatedCopyChangesNoMachine(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	outdated := s.copy()
	reconnect := s.disconnect("n2")
	s.editPermissions(addPrincipal("job"))
	s.push(Options{}, exit.Unavailable)
	reconnect()

	must(outdated.Add([]string{s.newMachine("n3")}))
	outdated.changesNothing(Options{}, exit.Refused, "another copy", "a push would remove job")
}

func TestOfTwoOperatorsAtOnceOneWins(t *testing.T) {
	s := newSite(t, 3)
	s.push(Options{}, exit.Done)
	operators := []*site{s, s.copy()}
	codes := make([]int, 2)
	var wg sync.WaitGroup
	for i, operator := range operators {
		operator.editPermissions(addPrincipal(fmt.Sprint("job", i)))
	}
	for i, operator := range operators {
		wg.Go(func() { codes[i], _ = operator.try(Options{}) })
	}
	wg.Wait()
	if codes[0]+codes[1] != exit.Refused {
		t.Fatalf("got the exit codes %v, want one 0 and one 1", codes)
	}
	operators[codes[0]].checkInstalled("n1", "n2", "n3")

	lock := must(os.Open(s.on("n2", "etc")))
	defer lock.Close()
	must(0, datadir.Lock(lock, datadir.Exclusive))
	s.changesNothing(Options{Wait: time.Millisecond}, exit.Unavailable, "n2: another push is running")
}

func TestTheWrongMachineIsRefused(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	all := Options{}
	for _, file := range must(filepath.Glob(s.here("nodes/*/*"))) {
		all.Overwrite = append(all.Overwrite, strings.TrimPrefix(file, s.here("nodes")+"/"))
	}

	other := *s
	other.Path = t.TempDir()
	must(other.Create([]string{s.newMachine("n1"), s.newMachine("n2")}))
	other.changesNothing(all, exit.Refused, "a node of another cluster")

	s.disconnect("n2")
	must(0, os.Symlink(s.on("n1", ""), s.on("n2", "")))
	s.changesNothing(all, exit.Refused, "the same machine for n1 and n2")

	must(0, os.Remove(s.on("n2", "")))
	must(0, os.Rename(s.on("n1", ""), s.on("n2", "")))
	s.changesNothing(all, exit.Refused, "n2: 127.0.0.2 has the data or the configuration of node n1")
}

func TestMachinesThatWereInstalledByHand(t *testing.T) {
	s := newSite(t, 3)
	must(0, os.Remove(s.here("history.json"))) // version 0.2.0 has none
	s.copyByHand("n1")
	s.editPermissions(addPrincipal("job"))
	s.copyByHand("n2")
	write(s.on("n3", "etc/backup.yaml"), read("testdata/backup-0.2.0.yaml"))
	s.editPermissions(addPrincipal("another"))
	must(s.Renew())
	s.push(Options{}, exit.Done)
	s.checkInstalled("n1", "n2", "n3")

	must(0, os.Rename(s.on("n1", "etc/api.crt"), s.on("n1", "managed.crt")))
	must(0, os.Symlink("../managed.crt", s.on("n1", "etc/api.crt")))
	s.changesNothing(Options{}, exit.Done)
	must(s.Renew())
	s.changesNothing(Options{Overwrite: []string{"n1/api.crt"}}, exit.Refused, "symbolic link")
}

// The connection ends after more and more bytes. A machine has all its files, or none.
func TestAnInterruptedPushLeavesNoHalfFolder(t *testing.T) {
	s := newSite(t, 1)
	export := must(s.Export(true))
	export.Close()
	for cut, whole := len(machineScript)+500, false; !whole; cut += 2500 {
		write(s.on("n1", "cut-after"), fmt.Sprint(cut))
		code, out := s.try(Options{})
		left := must(os.ReadDir(s.on("n1", "etc")))
		whole = len(left) == len(export.Folders[0].Files)
		if !whole && (code != exit.Unavailable || len(left) > 0) {
			t.Fatalf("after %d bytes: exit %d, and the machine has %v:\n%s", cut, code, left, out)
		}
	}
	must(0, os.Remove(s.on("n1", "cut-after")))
	s.changesNothing(Options{}, exit.Done)
	s.checkInstalled("n1")
}

func TestStartFormsNoSecondCluster(t *testing.T) {
	s := newSite(t, 2)
	start := Options{Start: true}
	export := must(s.Export(false))
	must(0, export.SetClusterID("c1"))
	export.Close()
	s.changesNothing(start, exit.Refused, "none has the data of cluster c1")

	write(s.on("n1", "data/node.json"), `{"name": "n1", "cluster_id": "c1", "removed": true}`)
	write(s.on("n2", "data/node.json"), `{"name": "n2", "cluster_id": "c2"}`)
	s.push(start, exit.Unavailable, "n1: was not started: it has been removed", "n2: was not started: the machines have data of different clusters")
	if got := read(s.on("n1", "systemctl-calls")) + read(s.on("n2", "systemctl-calls")); got != "" {
		t.Fatalf("systemctl %s", got)
	}

	must(0, os.RemoveAll(s.on("n1", "data")))
	must(0, os.RemoveAll(s.on("n2", "data")))
	s.push(Options{Start: true, NewCluster: true}, exit.Unavailable, "n1: has exited after it was started")
	if got := read(s.on("n1", "systemctl-calls")); got != "enable --now fencepost.service\n" {
		t.Errorf("systemctl %s", got)
	}
}
