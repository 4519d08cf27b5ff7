package push

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/setup"
)

func TestASecretIsKeptUntilEveryMemberHasTheNewOne(t *testing.T) {
	s := newSite(t, 2)
	s.editPermissions(addPrincipal("leaked"))
	s.push(Options{}, exit.Done)
	old := secretsIn([]byte(read(s.here("auth.yaml"))))[0]
	reconnect := s.disconnect("n2")

	s.editPermissions(rotateSecret)
	s.editPermissions(finishSecret)
	s.editPermissions(removePrincipal("leaked"))
	s.push(Options{}, exit.Unavailable, "n1: keeps the old node secret until every member has the new one; waiting for n2")
	if got := read(s.on("n1", "etc/auth.yaml")); !strings.Contains(got, old) || strings.Contains(got, "leaked") {
		t.Fatalf("want the old secret, and the revocation:\n%s", got)
	}
	s.changesNothing(Options{}, exit.Unavailable, "keeps the old node secret")

	reconnect()
	s.push(Options{}, exit.Done)
	s.checkInstalled("n1", "n2")
}

func TestACAIsKeptUntilEveryMemberHasTheNewOne(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	certificate := read(s.on("n1", "etc/api.crt"))
	reconnect := s.disconnect("n2")
	must(s.NewCA())
	must(s.UseCA())
	must(s.DropCA())
	s.push(Options{}, exit.Unavailable, "n1: keeps its old certificates until every member trusts the new CAs; waiting for n2", "n1: keeps the old CAs")
	if read(s.on("n1", "etc/api.crt")) != certificate || strings.Count(read(s.on("n1", "etc/raft-ca.crt")), "BEGIN") != 2 {
		t.Fatal("want the old certificate, and both CAs")
	}
	reconnect()
	s.push(Options{}, exit.Done)
	s.checkInstalled("n1", "n2")

	must(s.NewCA())
	must(s.UseCA())
	certificate = read(s.on("n1", "etc/api.crt"))
	s.push(Options{}, exit.Unavailable, "give all clients")
	if read(s.on("n1", "etc/api.crt")) != certificate {
		t.Fatal("clients had no time to get the new CA")
	}
	s.push(Options{}, exit.Done)
	s.checkInstalled("n1", "n2")
}

// Rotations begin and end at random, machines are unreachable, and pushes end between any two
// machines. Any two nodes can always talk, and two complete pushes install the folders.
func TestNoPushSeparatesTwoNodes(t *testing.T) {
	s := newSite(t, 3)
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	stages := []func() (*setup.Report, error){s.NewCA, s.UseCA, s.DropCA}
	var versions [][]setup.Folder
	for i := range 9 {
		export := must(s.Export(true))
		export.Close()
		versions = append(versions, export.Folders)
		must(stages[i%3]())
		if i%2 == 0 {
			s.editPermissions(rotateSecret)
		} else {
			s.editPermissions(finishSecret)
		}
	}
	runs := 100
	if testing.Short() {
		runs = 5
	}
	for range runs {
		p := &push{}
		for _, folder := range versions[0] {
			n := &node{Folder: folder, selected: true, machine: machine{files: map[string]file{}}}
			n.recordInstalled(folder.Files)
			p.nodes = append(p.nodes, n)
		}
		for _, folders := range versions[1:] {
			for i, n := range p.nodes {
				n.Folder, n.failure = folders[i], nil
				if random.IntN(4) == 0 {
					n.failure = os.ErrDeadlineExceeded
				}
			}
			installSome(t, p, random.IntN(10))
		}
		for _, n := range p.nodes {
			n.failure = nil
		}
		installSome(t, p, 3*maxRounds)
		for _, n := range p.nodes {
			if left := n.filesToInstall(n.Files); len(left) > 0 {
				t.Fatalf("%s lacks %d files in the end: %v", n.Name, len(left), n.heldBackNotes)
			}
		}
	}
}

// installSome runs the rounds of a push until it has changed so many machines.
func installSome(t *testing.T, p *push, limit int) {
	for range maxRounds {
		changes := p.planRound(false)
		if len(changes) == 0 {
			return
		}
		for _, n := range p.nodes {
			if changes[n] == nil {
				continue
			}
			if limit == 0 {
				return
			}
			limit--
			n.recordInstalled(changes[n])
			for _, other := range p.nodes {
				if err := canTalk(n, other); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}

func canTalk(a, b *node) error {
	for _, use := range []string{"api", "raft"} {
		if issuerOf(a.onMachine(use+".crt"), certificatesIn(b.onMachine(use+"-ca.crt"))) == nil || issuerOf(b.onMachine(use+".crt"), certificatesIn(a.onMachine(use+"-ca.crt"))) == nil {
			return fmt.Errorf("%s and %s don't trust each other's %s.crt", a.Name, b.Name, use)
		}
	}
	theirs := secretsIn(b.onMachine(permissionsFile))
	if !slices.ContainsFunc(secretsIn(a.onMachine(permissionsFile)), func(secret string) bool { return slices.Contains(theirs, secret) }) {
		return fmt.Errorf("%s and %s share no secret", a.Name, b.Name)
	}
	return nil
}
