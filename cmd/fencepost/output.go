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

const (
	outputText  = "text"
	outputJSON  = "json"
	outputToken = "token"
	// outputsKey is the annotation of a command that can print more than text and
	// JSON.
	outputsKey = "outputs"
)

// outputs are the forms that a command can print.
func outputs(cmd *cobra.Command) []string {
	return append([]string{outputText, outputJSON}, strings.Fields(cmd.Annotations[outputsKey])...)
}

func (e *environment) printJSON(v any) error {
	enc := json.NewEncoder(e.stdout)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// table prints a document with -o json, and else rows in columns.
func (e *environment) table(document any, rows ...[]string) error {
	if e.output == outputJSON {
		return e.printJSON(document)
	}
	return display.Table(e.stdout, rows...)
}

// printf prints a document with -o json, and else a text.
func (e *environment) printf(document any, format string, args ...any) error {
	if e.output == outputJSON {
		return e.printJSON(document)
	}
	_, err := fmt.Fprintf(e.stdout, format, args...)
	return err
}

// queueMessages keeps a reader of stderr that stalls or leaves from stopping this command.
func (e *environment) queueMessages() {
	e.messages = logwriter.New(lock.WithoutSignals(e.stderr))
	if log.Writer() == e.stderr { // net/http reports some faults there
		log.SetOutput(e.messages)
	}
	e.stderr = e.messages
	e.stdout = e.messages.Before(e.stdout)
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

// confirmed asks whether to go on. No answer, or Ctrl-C, is a no.
func confirmed(ctx context.Context, env *environment) bool {
	fmt.Fprint(env.stdout, "\nType \"yes\" to go on: ")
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
