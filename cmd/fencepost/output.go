package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"strconv"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/logwriter"
	"fencepost/cmd/fencepost/internal/stream"
)

// This file prints results, warnings and the confirmation prompt for all subcommands.

// These are values of --output. Only 'acquire' accepts "token", which prints the fencing token alone.
const (
	outputText  = "text"
	outputJSON  = "json"
	outputToken = "token"
	// extraFormatsKey names the cobra annotation that lists a subcommand's formats besides text and JSON, separated by
	// spaces.
	extraFormatsKey = "outputs"
)

// outputFormats returns the values of --output that cmd accepts.
func outputFormats(cmd *cobra.Command) []string {
	return append([]string{outputText, outputJSON}, strings.Fields(cmd.Annotations[extraFormatsKey])...)
}

func (e *environment) printJSON(v any) error {
	enc := json.NewEncoder(e.stdout)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// printTable prints rows in columns, or with -o json prints document instead.
func (e *environment) printTable(document any, rows ...[]string) error {
	if e.output == outputJSON {
		return e.printJSON(document)
	}
	return display.Table(e.stdout, rows...)
}

// printf prints formatted text, or with -o json prints document instead.
func (e *environment) printf(document any, format string, args ...any) error {
	if e.output == outputJSON {
		return e.printJSON(document)
	}
	_, err := fmt.Fprintf(e.stdout, format, args...)
	return err
}

// queueMessages sends stderr through a queue, so that the subcommand keeps running even if the reader of stderr
// stalls or exits.
func (e *environment) queueMessages() {
	// logwriter.New creates the queue. WithoutSignals keeps a write to stderr from killing this process (SIGPIPE) or
	// stopping it (SIGTTOU).
	e.stderrQueue = logwriter.New(lock.WithoutSignals(e.stderr))
	if log.Writer() == e.stderr { // net/http reports some errors through the standard logger
		log.SetOutput(e.stderrQueue)
	}
	e.stderr = e.stderrQueue
	e.stdout = e.stderrQueue.Before(e.stdout) // lets the queued messages catch up before each write to stdout
}

// warn prints a warning, whatever --log-level says.
func (e *environment) warn(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if e.logJSON {
		hclog.New(&hclog.LoggerOptions{JSONFormat: true, Output: e.stderr}).Warn(text)
		return
	}
	fmt.Fprintln(e.stderr, display.Printable("fencepost: warning: "+text))
}

// askToConfirm prompts the user, and reports whether the answer was "yes". No answer, or Ctrl-C, counts as no.
func askToConfirm(ctx context.Context, env *environment) bool {
	fmt.Fprint(env.stdout, "\nType \"yes\" to go on: ")
	// Interruptible returns as soon as ctx is done, even while the read is blocked.
	line, _ := stream.Interruptible(ctx, func() (string, error) { return bufio.NewReader(env.stdin).ReadString('\n') })
	if ctx.Err() != nil {
		fmt.Fprintln(env.stdout)
		return false
	}
	return strings.TrimSpace(line) == "yes"
}

func number(n uint64) string { return strconv.FormatUint(n, 10) }

func numberOrDash(n uint64) string {
	if n == 0 {
		return "-"
	}
	return number(n)
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
