//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"fencepost/scripts/cmd/chaos/faults"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
)

// settings are what a run is asked for, and where it is.
type settings struct {
	bin       string
	work      string // what runs leave behind
	seed      uint64
	maxOutage time.Duration
	maxStall  time.Duration
	roundTrip time.Duration
	nodes     int
	keep      bool
	secure    bool
	inside    bool              // in a namespace of our own
	wall      *testbed.Firewall // nil outside one
}

const secureUsage = "with TLS on both ports, and permissions"

// longestMaxStall limits how long a fault is held for a stalled cluster.
const longestMaxStall = time.Minute

func main() {
	var code int
	var err error
	outside := os.Getenv(testbed.InsideVariable)
	switch {
	case len(os.Args) > 1 && os.Args[1] == "holder":
		err = load.Holder(os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "flood":
		err = load.FloodMain(os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "overload":
		code, err = acceptance(os.Args[2:])
	case outside == "" && os.Getuid() == 0:
		code, err = testbed.Reexec()
	default:
		code, err = chaos(os.Args[1:], outside)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		code = 2
	}
	os.Exit(code)
}

// chaos is the program. Its exit status: 1 if a check failed, 2 with an error.
func chaos(args []string, outside string) (code int, err error) {
	s := new(settings)
	f := flag.NewFlagSet("chaos", flag.ContinueOnError)
	f.StringVar(&s.bin, "bin", "bin/fencepost", "program under test")
	names := f.String("nemesis", "", "faults to run, such as kill-leader,power-cut; all if empty")
	hits := f.Int("hits", 0, "of each nemesis; 0: its volume in the table")
	release := f.Bool("release", false, "volumes of a release, not of a short run")
	f.Uint64Var(&s.seed, "seed", 0, "of all that is random here; 0: a new one")
	f.DurationVar(&s.maxOutage, "max-outage", 2*time.Second, "longest time without service under kill-leader")
	f.DurationVar(&s.maxStall, "max-stall", 4*time.Second, "longest time without a commit while a connected, healthy majority exists")
	f.DurationVar(&s.roundTrip, "round-trip", 0, "between the nodes; each fault then waits until appends overlap")
	f.IntVar(&s.nodes, "nodes", 3, "size of the cluster: 3 or 5")
	f.BoolVar(&s.secure, "secure", false, secureUsage)
	f.BoolVar(&s.keep, "keep", false, "keep what passing runs leave behind, too")
	soak := f.Duration("soak", 0, "run mixed faults for so long on one cluster, of which one node is never restarted")
	list := f.Bool("list", false, "print the table of nemeses")
	if err := f.Parse(args); err != nil {
		return 2, err
	}
	if s.maxStall <= 0 || s.maxStall > longestMaxStall {
		return 2, fmt.Errorf("MAX_STALL (-max-stall) must be above 0 and at most %s, not %s", longestMaxStall, s.maxStall)
	}
	plan, err := faults.Chosen(faults.Table(), *names, s.nodes)
	if err != nil {
		return 2, err
	}
	if *soak != 0 {
		if *soak < time.Minute || *soak > faults.LongestSoak || *names != "" || *hits != 0 || s.nodes != 3 {
			return 2, fmt.Errorf("-soak takes from 1m to %s and three nodes, and neither NEMESIS nor HITS", faults.LongestSoak)
		}
		if *soak < faults.ShortestMeasuredSoak {
			fmt.Printf("below %s, a soak does not judge whether a node levels off\n", faults.ShortestMeasuredSoak)
		}
		plan = []*faults.Nemesis{faults.Soak(*soak)}
	}
	if *list {
		for _, n := range plan {
			fmt.Printf("%-19s %-4s %4d, release %4d: %s (a hit is one %s)\n", n.Name, n.Number, n.CI, n.Release, n.What, n.Unit)
		}
		return 0, nil
	}
	for s.seed == 0 {
		s.seed = rand.Uint64() >> 1
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if outside != "" {
		if err := s.inNamespace(ctx, outside); err != nil {
			return 2, err
		}
	}
	return s.carryOut(ctx, plan, *hits, *release)
}

// mode names the cluster's set-up in the report.
func (s *settings) mode() string {
	if s.secure {
		return "with TLS and permissions"
	}
	return "without TLS or permissions"
}

// inNamespace prepares our own network.
func (s *settings) inNamespace(ctx context.Context, outside string) error {
	os.Unsetenv(testbed.InsideVariable)
	if err := testbed.Enter(ctx, outside, s.nodes); err != nil {
		return err
	}
	s.inside = true
	if _, err := exec.LookPath("nft"); err != nil {
		return fmt.Errorf("%w: install nftables", err)
	}
	s.wall = new(testbed.Firewall)
	return nil
}

// carryOut runs the plan, each nemesis on as many clusters as its batches take.
func (s *settings) carryOut(ctx context.Context, plan []*faults.Nemesis, hits int, release bool) (code int, err error) {
	if err := s.workDir(); err != nil {
		return 2, err
	}
	fmt.Printf("seed %d, %d nodes, %s\n", s.seed, s.nodes, s.mode())
	var results []*result
	var broken []error // of runs that could not be carried through
	passed, failed := 0, 0
	for _, n := range plan {
		if n.Namespace && s.wall == nil {
			s.say("%s needs root: left out", n.Name)
			continue
		}
		left := n.CI
		if release {
			left = n.Release
		}
		if hits > 0 {
			left = hits
		}
		for number := 1; left > 0 && ctx.Err() == nil; number++ {
			now := min(left, n.Batch)
			left -= now
			name := fmt.Sprintf("%s-%d", n.Name, number)
			s.say("%s: %s", n.Name, n.What)
			r, err := s.run(ctx, n, number, now)
			if err != nil {
				fmt.Printf("FAIL %s could not be carried through: %v\n", name, err)
				failed, broken = failed+1, append(broken, fmt.Errorf("%s: %w", name, err))
				break
			}
			p, f := r.print(name)
			passed, failed, results = passed+p, failed+f, append(results, r)
			if f == 0 && !s.keep {
				broken = append(broken, os.RemoveAll(filepath.Join(s.work, name)))
			}
		}
	}
	if passed+failed == 0 {
		return 2, errors.New("nothing was run")
	}
	printOutages(os.Stdout, s.nodes, plan, results)
	if failed > 0 {
		fmt.Printf("history and logs of what failed: %s\n", s.work)
		code = 1
	} else if !s.keep {
		err = os.RemoveAll(s.work)
	}
	fmt.Printf("%d passed, %d failed\n", passed, failed)
	return code, errors.Join(append(broken, err, ctx.Err())...)
}

// workDir makes the directory of all runs, with a copy of the program that every
// node's user can start, and that a build meanwhile does not change.
func (s *settings) workDir() (err error) {
	if s.work, err = os.MkdirTemp("", "fencepost-chaos-"); err != nil {
		return err
	}
	if err := os.Chmod(s.work, 0o711); err != nil {
		return err
	}
	from, err := os.Open(s.bin)
	if err != nil {
		return err
	}
	defer from.Close()
	s.bin = filepath.Join(s.work, "fencepost")
	to, err := os.OpenFile(s.bin, os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o700)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close(), os.Chmod(s.bin, 0o755))
}
