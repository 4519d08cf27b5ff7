package systems

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"time"

	"fencepost/scripts/peers/load"
	"fencepost/scripts/testkit/nodes"
)

// A Program takes and frees locks with a client in another language.
//
// If PEER_ADDRESS is set, it uses that language's usual lock library on that server. Otherwise it uses
// fencepost's client, configured by the environment. For each line "CALLERS SECONDS" on its standard
// input, it runs that many callers, each with a lock of its own. Then it prints their locks a second.
type Program struct {
	process nodes.Process
	input   io.Writer
	output  io.Reader
}

// StartProgram starts the command, and appends its standard error to the log.
func StartProgram(command, env []string, log string) (*Program, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = env
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p := &Program{process: nodes.Process{Name: command[0], Log: log}, input: input, output: output}
	return p, p.process.Launch(cmd, false)
}

// Run measures the throughput of one turn. It uses only the turn's callers and duration.
func (p *Program) Run(ctx context.Context, turn load.Turn) (load.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, turn.Duration+startTimeout)
	defer cancel()
	// Killing the program ends the read below, which reports the failure.
	stop := context.AfterFunc(ctx, func() { _ = p.Close() })
	defer stop()

	perSecond, err := p.ask(turn.Callers, turn.Duration)
	if err != nil {
		return load.Result{}, fmt.Errorf("%s printed no rate: %w; its log ends with:\n%s", p.process.Name, err, p.process.LogTail())
	}
	return load.Result{PerSecond: perSecond}, nil
}

func (p *Program) ask(callers int, duration time.Duration) (perSecond float64, err error) {
	if _, err := fmt.Fprintf(p.input, "%d %f\n", callers, duration.Seconds()); err != nil {
		return 0, err
	}
	_, err = fmt.Fscanln(p.output, &perSecond)
	return perSecond, err
}

// Close kills the program.
func (p *Program) Close() error { return p.process.Kill() }
