package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"time"
)

// noColumn is the default of -without.
const noColumn = "^$"

type options struct {
	program, baseline string
	dir               string
	rows, without     *regexp.Regexp
	runs              int
	rounds            int // 0: each scenario's own number
	turn, warmUp      time.Duration
	ranges, smoke     bool
}

func parseOptions(args []string) (options, error) {
	o := options{rows: regexp.MustCompile(""), without: regexp.MustCompile(noColumn)}
	flags := flag.NewFlagSet("peers", flag.ContinueOnError)
	flags.StringVar(&o.program, "program", cmp.Or(os.Getenv("FENCEPOST_BIN"), "bin/fencepost"), "the `path` of the server to measure")
	flags.StringVar(&o.baseline, "baseline", "", "the `path` of another build of the server, to compare with")
	flags.StringVar(&o.dir, "dir", os.TempDir(), "the `directory` for the nodes' data, which decides what disk is measured")
	flags.TextVar(o.rows, "rows", o.rows, "measure only the rows whose \"LANGUAGE, CALLERS: WORK\" matches this `regexp`")
	flags.TextVar(o.without, "without", o.without, "leave out the columns whose heading matches this `regexp`")
	flags.IntVar(&o.runs, "runs", 1, "how often to measure everything, each time on new clusters")
	flags.IntVar(&o.rounds, "rounds", 0, "how many turns each system gets in each row of a run (default: "+defaultRounds+")")
	flags.DurationVar(&o.turn, "turn", 800*time.Millisecond, "how long a turn is measured; 2.5 times as long with independent arrivals, and 4 times with mirrors or with nodes 100 ms apart")
	flags.DurationVar(&o.warmUp, "warm-up", 30*time.Second, "how long ZooKeeper and each Java and TypeScript client are loaded first; Python gets a tenth of it, other servers a twentieth")
	flags.BoolVar(&o.ranges, "ranges", false, "show the lowest and the highest round beside each ratio")
	flags.BoolVar(&o.smoke, "smoke", false, "only check that everything works: one short round with few callers, and no warm-up")
	flags.SetOutput(io.Discard) // the caller prints the error
	err := flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		flags.SetOutput(os.Stderr)
		flags.Usage()
		return o, err
	}
	if err != nil {
		return o, fmt.Errorf("%w; -help lists the flags", err)
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q: -help lists the flags", flags.Arg(0))
	}
	if o.smoke {
		o.rounds = 1
		o.turn = 50 * time.Millisecond
		o.warmUp = 0
	}
	return o, o.validate()
}

// checkPrograms finds a wrong path before the peers have spent a minute on warming up.
func (o options) checkPrograms() error {
	if err := checkProgram(o.program); err != nil {
		return fmt.Errorf("-program: %w", err)
	}
	if o.baseline == "" {
		return nil
	}
	if err := checkProgram(o.baseline); err != nil {
		return fmt.Errorf("-baseline: %w", err)
	}
	return nil
}

func checkProgram(path string) error {
	_, err := exec.LookPath(path)
	if err == nil {
		return nil
	}
	if info, statErr := os.Stat(path); statErr == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory: give the path of the fencepost program", path)
	}
	return err
}

func (o options) validate() error {
	switch {
	case o.runs < 1:
		return errors.New("-runs must be at least 1")
	case o.rounds < 0:
		return errors.New("-rounds must not be negative")
	case o.turn <= 0 || o.turn > time.Minute:
		return errors.New("-turn must be above 0 and at most 1m")
	case o.warmUp < 0 || o.warmUp > 5*time.Minute:
		return errors.New("-warm-up must be from 0 to 5m")
	}
	return nil
}
