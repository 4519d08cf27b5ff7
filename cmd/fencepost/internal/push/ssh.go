package push

import (
	"bufio"
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"
)

// This file runs a root shell on a machine through the ssh program. The shell first receives the functions in
// machine.sh on its stdin, and then calls of those functions. Output lines that begin with "@" are markers for this
// file: @password (sudo needs a password), @ready (the root shell is starting) and @status (a call has finished).

//go:embed machine.sh
var machineScript string

const (
	// sessionTimeout is how long the shell on a machine may run. If the connection dies unnoticed, this timeout stops
	// the shell, and so frees its lock.
	sessionTimeout = time.Hour
	// callTimeout is how long a machine may take for one call, such as restarting the node.
	callTimeout = 3 * time.Minute
	// maxAnswer bounds the bytes that are read from a machine in one call.
	maxAnswer = 64 << 20
)

// loginCommand returns the only command line that ssh runs. It starts a root shell: directly if the user is root,
// else through sudo without a password, else through sudo with a password that it reads from stdin.
//
// The command is the same for all machines. Its single-quoted script contains no single quotes or line breaks, so
// that any login shell passes it on unchanged. It tests the password with a separate sudo first, because after a
// wrong password, sudo would take the following lines of stdin as further attempts.
func loginCommand() string {
	shell := fmt.Sprintf(`sh -c "exec timeout %d sh"`, int(sessionTimeout.Seconds()))
	return "sh -c '" + strings.Join([]string{
		// End any unfinished line of the login scripts, so that the markers begin a line.
		`echo`,
		`if [ "$(id -u)" = 0 ]; then echo @ready; exec ` + shell + `; fi`,
		`command -v sudo >/dev/null || { echo the machine has no sudo >&2; exit 1; }`,
		// With -n, sudo fails instead of asking for a password.
		`if sudo -n sh -c true; then echo @ready; exec sudo -n ` + shell + `; fi`,
		`echo @password`,
		`IFS= read -r p || exit 1`,
		// With -k -S -p "", sudo ignores a cached login, and reads the password from stdin without a prompt.
		`printf "%s\n" "$p" | sudo -k -S -p "" sh -c true || exit 1`,
		`echo @ready`,
		// sudo consumes the password, and cat passes the rest of stdin on to the root shell.
		`{ printf "%s\n" "$p"; cat; } | sudo -k -S -p "" ` + shell,
	}, "; ") + "'"
}

// SSH holds the options for reaching the machines. Everything else comes from the user's own ssh configuration.
type SSH struct {
	User, Config   string // the login name and ssh's configuration file; "" means ssh's default
	ConnectTimeout time.Duration
	Terminal       *Terminal // nil if there is no terminal on which to prompt the user
}

// A session is a root shell on a machine.
type session struct {
	cmd    *exec.Cmd
	stop   context.CancelFunc // kills ssh
	in     io.WriteCloser
	out    *bufio.Scanner
	stderr firstBytes // ssh's stderr; read it only after close

	wantsPassword bool // the shell is not ready yet: call sendPassword first
}

// The values of dial's argument interactive.
const (
	noPrompts    = false
	allowPrompts = true
)

// dial logs in to host. Unless interactive is set, ssh fails instead of prompting the user.
func (o SSH) dial(ctx context.Context, host string, interactive bool) (*session, error) {
	// Use no pseudo-terminal, send keep-alives, and ignore port forwardings and remote commands in the user's ssh
	// configuration.
	args := []string{"-T", "-o", fmt.Sprint("ConnectTimeout=", int(o.ConnectTimeout.Seconds())), "-o", "ServerAliveInterval=15",
		"-o", "ClearAllForwardings=yes", "-o", "RemoteCommand=none"}
	limit := sessionTimeout // how long the login may take; long, if the user has to answer prompts
	if !interactive {
		args = append(args, "-o", "BatchMode=yes")
		limit = o.ConnectTimeout + time.Minute
	}
	if o.User != "" {
		args = append(args, "-l", o.User)
	}
	if o.Config != "" {
		args = append(args, "-F", o.Config)
	}
	ctx, stop := context.WithCancel(ctx)
	s := &session{cmd: exec.CommandContext(ctx, "ssh", append(args, "--", host, loginCommand())...), stop: stop}
	if err := s.start(); err != nil {
		stop()
		return nil, fmt.Errorf("running ssh: %w", err)
	}
	if err := s.awaitShell(limit); err != nil {
		return nil, err
	}
	return s, nil
}

// start starts ssh, with pipes to its stdin and stdout.
func (s *session) start() (err error) {
	s.cmd.Stderr = &s.stderr
	s.cmd.WaitDelay = time.Second // with connection sharing, ssh's ControlMaster process may keep the pipes open
	if s.in, err = s.cmd.StdinPipe(); err != nil {
		return err
	}
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	s.cmd.Cancel = func() error { return errors.Join(s.cmd.Process.Kill(), s.in.Close(), out.Close()) }
	s.out = bufio.NewScanner(out)
	s.out.Buffer(nil, maxAnswer)
	return s.cmd.Start()
}

// awaitShell skips the output of login scripts until the shell is ready or sudo wants a password. If the shell is
// ready, awaitShell sends it machine.sh. It kills ssh if that takes longer than limit.
func (s *session) awaitShell(limit time.Duration) error {
	defer time.AfterFunc(limit, s.stop).Stop()
	for s.out.Scan() {
		switch s.out.Text() {
		case "@password":
			s.wantsPassword = true
			return nil
		case "@ready":
			s.wantsPassword = false
			_, err := io.WriteString(s.in, machineScript)
			if err != nil {
				return s.closeWithError()
			}
			return nil
		}
	}
	return s.closeWithError()
}

// sendPassword sends the password for sudo, and waits until the shell is ready.
func (s *session) sendPassword(password string) error {
	if _, err := io.WriteString(s.in, password+"\n"); err != nil {
		return s.closeWithError()
	}
	return s.awaitShell(callTimeout)
}

// command returns a shell command that consists of the given words, each quoted.
func command(words ...string) string {
	var quoted []string
	for _, word := range words {
		quoted = append(quoted, "'"+strings.ReplaceAll(word, "'", `'\''`)+"'")
	}
	return strings.Join(quoted, " ")
}

// call runs commands until one fails, and returns the non-empty lines that they print. If one fails, the error holds
// the last lines instead. The commands are sent as one group in braces, so the shell runs none of them unless it has
// received all.
func (s *session) call(commands ...string) ([]string, error) {
	defer time.AfterFunc(callTimeout, s.stop).Stop()
	// The commands read from /dev/null, because the shell's stdin carries the later calls.
	script := "{ " + strings.Join(commands, " &&\n") + "; } </dev/null 2>&1; printf '\\n@status %s\\n' $?\n"
	if _, err := io.WriteString(s.in, script); err != nil {
		return nil, s.closeWithError()
	}
	var lines []string
	for size := 0; size < maxAnswer && s.out.Scan(); {
		line := s.out.Text()
		size += len(line) + 1
		switch status, ended := strings.CutPrefix(line, "@status "); {
		case ended && status == "0":
			return lines, nil
		case ended:
			return nil, errors.New(oneLine(strings.Join(lines, "\n"), "a command has failed with status "+status))
		case line != "":
			lines = append(lines, line)
		}
	}
	return nil, s.closeWithError()
}

// close closes the shell's stdin, so that it cleans up, frees its lock and exits. It kills ssh if that takes more than
// 30 seconds. It may be called more than once.
func (s *session) close() {
	defer s.stop()
	defer time.AfterFunc(30*time.Second, s.stop).Stop()
	s.in.Close()
	s.cmd.Wait() // the exit status is not needed: callers judge success by the shell's output
}

// closeWithError closes a broken session, and returns an error with what ssh or sudo has printed to stderr.
func (s *session) closeWithError() error {
	s.close()
	return errors.New(oneLine(s.stderr.text.String(), "the ssh connection was lost, or timed out"))
}

// oneLine joins the last three lines of a program's output. It returns ifEmpty if there are none.
func oneLine(output, ifEmpty string) string {
	lines := strings.FieldsFunc(output, func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return ifEmpty
	}
	return strings.Join(lines[max(0, len(lines)-3):], " ")
}

// firstBytes keeps the first 64 KiB that are written to it.
type firstBytes struct{ text bytes.Buffer }

func (f *firstBytes) Write(p []byte) (int, error) {
	f.text.Write(p[:min(len(p), 64<<10-f.text.Len())])
	return len(p), nil
}
