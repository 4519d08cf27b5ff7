package push

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
)

// This file logs in to the machines, and asks the user for sudo passwords. The sessions themselves are in ssh.go.

// A Terminal is where the user answers questions.
type Terminal struct {
	In  io.Reader
	Out io.Writer

	password string // the last sudo password that was typed, which the user can reuse for the next machine
}

// login opens a session on each node's machine, or sets the node's failure. It first tries all machines concurrently
// and without prompts, so that the timeouts of unreachable machines don't add up. It then goes through the machines
// that need input from the user, one at a time.
func (o SSH) login(ctx context.Context, nodes []*node) {
	inParallel(nodes, func(n *node) { n.session, n.failure = o.dial(ctx, n.Host, noPrompts) })
	for _, n := range nodes {
		if n.failure != nil && sshWouldAsk(n.failure) {
			if o.Terminal == nil {
				n.failure = fmt.Errorf("%w Check that 'ssh %s' logs in without a question", n.failure, n.Host)
				continue
			}
			n.session, n.failure = o.dial(ctx, n.Host, allowPrompts)
		}
		if n.failure == nil && n.session.wantsPassword {
			n.failure = o.Terminal.answerSudo(ctx, n)
		}
	}
}

// sshWouldAsk reports whether a login may have failed only because ssh could not prompt the user: about an unknown
// host key, or for a password or passphrase. It checks the message, because ssh has one exit code for all failures.
func sshWouldAsk(err error) bool {
	return strings.Contains(err.Error(), "Host key verification failed") || strings.Contains(err.Error(), "Permission denied")
}

// answerSudo asks the user for the sudo password of a node's machine, and sends it. It fails if t is nil, which means
// that there is no terminal.
func (t *Terminal) answerSudo(ctx context.Context, n *node) error {
	if t == nil {
		return fmt.Errorf("%w; to type a password for sudo, run the command in a terminal", n.session.closeWithError())
	}
	prompt := fmt.Sprintf("Password for sudo on %s: ", n.Host)
	if t.password != "" {
		prompt = fmt.Sprintf("Password for sudo on %s (Enter for the same): ", n.Host)
	}
	typed, err := t.readPassword(ctx, prompt)
	if err != nil {
		return fmt.Errorf("reading the password for sudo: %w", err)
	}
	t.password = cmp.Or(typed, t.password)
	return n.session.sendPassword(t.password)
}

// readPassword prints prompt, and reads one line with the terminal's echo turned off.
func (t *Terminal) readPassword(ctx context.Context, prompt string) (string, error) {
	// Turn the echo off. If that fails, or ctx is done already, turn it on again and give up.
	if err := cmp.Or(ctx.Err(), t.stty("-echo")); err != nil {
		t.stty("echo")
		return "", err
	}
	defer t.stty("echo")
	fmt.Fprint(t.Out, prompt)
	defer fmt.Fprintln(t.Out)
	type answer struct {
		line string
		err  error
	}
	typed := make(chan answer, 1)
	// Reading a terminal can't be cancelled. So if ctx is cancelled, this goroutine is left behind.
	go func() {
		line, err := bufio.NewReader(t.In).ReadString('\n')
		typed <- answer{strings.TrimSuffix(line, "\n"), err}
	}()
	select {
	case a := <-typed:
		return a.line, a.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// stty changes a mode of the terminal. It runs the program stty, because the system call differs between Linux and
// macOS.
func (t *Terminal) stty(mode string) error {
	cmd := exec.Command("stty", mode)
	cmd.Stdin = t.In
	return cmd.Run()
}
