package push

import (
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

const (
	folderConfig  = "nodes/n1/fencepost.yaml"
	machineConfig = "etc/fencepost.yaml"
	memberOfC1    = `{"name": "n1", "id": "n1-1", "cluster_id": "c1"}`
)

// formedSite has a stopped node whose cluster has formed since the last push.
func formedSite(t *testing.T) *site {
	s := newSite(t, 1)
	s.push(Options{}, exit.Done, "push again")
	s.wantJoinOnly(false)
	write(s.on("n1", "data/node.json"), memberOfC1)
	return s
}

func (s *site) wantJoinOnly(want bool) {
	s.Helper()
	if config := read(s.on("n1", machineConfig)); strings.Contains(config, "join-only: true") != want {
		s.Fatalf("want join-only to be %v on the machine, got:\n%s", want, config)
	}
}

func TestNewClusterLiftsJoinOnlyWhileThereIsNoCluster(t *testing.T) {
	s := formedSite(t)
	before := read(s.here(folderConfig))
	s.changesNothing(Options{DryRun: true}, exit.Done, configFile)
	if read(s.here(folderConfig)) != before {
		t.Fatal("a dry run has changed the folder")
	}
	anew := Options{Start: true, NewCluster: true}
	s.push(anew, exit.Unavailable, "has exited")
	s.wantJoinOnly(true)

	must(0, os.RemoveAll(s.on("n1", "data")))
	for range 2 {
		s.push(anew, exit.Unavailable, "has no cluster yet")
		s.wantJoinOnly(false)
	}
	s.changesNothing(Options{Start: true}, exit.Refused, "All nodes are lost")
	s.push(Options{}, exit.Done)
	s.wantJoinOnly(true)
	s.checkInstalled("n1")
}

// A pipeline checks the directory out for each push, and never stores what the push has changed.
func TestACopyOfTheDirectoryKeepsJoinOnly(t *testing.T) {
	s := formedSite(t)
	s.copy().push(Options{}, exit.Done)
	s.copy().changesNothing(Options{}, exit.Done)

	must(0, os.RemoveAll(s.on("n1", "data")))
	write(s.here(folderConfig), read(s.here(folderConfig))+"  max-leases: 5000\n")
	s.push(Options{}, exit.Done, configFile)
	s.wantJoinOnly(true)
}

// branch is a copy of the directory that has added a node.
func (s *site) branch() *site {
	b := s.copy()
	must(b.Add([]string{b.newMachine("n2")}))
	return b
}

func TestABranchFromBeforeJoinOnlyCanBePushedAfterIt(t *testing.T) {
	for name, setting := range map[string]string{"left out": "", "off": "  join-only: false\n"} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 1)
			write(s.here(folderConfig), read(s.here(folderConfig))+setting)
			s.push(Options{}, exit.Done)
			write(s.on("n1", "data/node.json"), memberOfC1)
			branch := s.branch()
			s.copy().push(Options{}, exit.Done)
			s.wantJoinOnly(true)

			branch.push(Options{}, exit.Done)

			s.wantJoinOnly(true)
			branch.checkInstalled("n1", "n2")
		})
	}
}

func TestJoinOnlyHidesNoChangeOnTheMachine(t *testing.T) {
	for name, change := range map[string]func(s, branch *site){
		"changed back before": func(s, _ *site) {
			s.rewrite(read(s.here(folderConfig)))
			s.copy().push(Options{}, exit.Done)
		},
		"changed back since": func(s, branch *site) {
			s.copy().push(Options{}, exit.Done)
			protected := read(s.on("n1", machineConfig))
			branch.copy().push(Options{}, exit.Done)
			s.rewrite(protected)
		},
		"changed, and the note touched": func(s, _ *site) {
			s.copy().push(Options{}, exit.Done)
			s.rewrite(read(s.on("n1", machineConfig)) + "  max-leases: 5000\n")
			must(0, os.Chmod(s.on("n1", "etc/"+formerConfigFile), 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := formedSite(t)
			branch := s.branch()
			change(s, branch)
			branch.changesNothing(Options{}, exit.Refused, "--overwrite n1/"+configFile)
		})
	}
}

// rewrite changes n1's configuration on its machine. File times are coarse, so it waits until that shows as later than all before.
func (s *site) rewrite(config string) {
	began := time.Now()
	poll.Eventually(s.T, "the file has a later time", func() bool {
		write(s.on("n1", machineConfig), config)
		return must(os.Stat(s.on("n1", machineConfig))).ModTime().After(began)
	})
}

func TestJoinOnlyReplacesNoSymbolicLink(t *testing.T) {
	s := formedSite(t)
	must(0, os.Rename(s.on("n1", machineConfig), s.on("n1", "managed.yaml")))
	must(0, os.Symlink(s.on("n1", "managed.yaml"), s.on("n1", machineConfig)))
	s.changesNothing(Options{}, exit.Done, "symbolic link")
}

func TestTheUnitFormsNoClusterBesideOneThatWasStartedByHand(t *testing.T) {
	s := formedSite(t)
	must(0, os.Rename(s.on("n1", "data"), s.on("n1", "etc/data")))
	s.changesNothing(Options{Start: true}, exit.Refused, "n1 has data in "+s.on("n1", "etc/data"))
}

func TestJoinOnlyNeedsNoRestart(t *testing.T) {
	s := newSite(t, 1)
	s.push(Options{}, exit.Done)
	s.start("n1")
	if out := s.push(Options{Start: true, Restart: true}, exit.Done, "running"); strings.Contains(out, "restart") {
		t.Errorf("got:\n%s", out)
	}
	s.wantJoinOnly(true)
}

func TestTheUnitReplacesNoMemberThatWasStartedByHand(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	byHand := s.start("n1", "--data-dir", s.on("n1", "etc/data"))
	other := s.start("n2")
	poll.Eventually(t, "n2 knows the members", func() bool { return strings.Contains(read(s.on("n2", "data/node.json")), `"known"`) })
	for _, node := range []*nodes.Process{byHand, other} {
		must(0, node.Kill())
		s.push(Options{Start: true, Nodes: []string{"n1"}}, exit.Unavailable, "its unit would start empty", "has data in "+s.on("n1", "etc/data"))
	}
}

func TestACopyWithJoinOnlyOffRecognizesTheMachinesFile(t *testing.T) {
	s := formedSite(t)
	write(s.here(folderConfig), read(s.here(folderConfig))+"  join-only: false\n")
	s.copy().push(Options{}, exit.Done)
	s.changesNothing(Options{}, exit.Done)
	s.wantJoinOnly(true)
}
