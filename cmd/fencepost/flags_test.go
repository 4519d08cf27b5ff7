package main

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagsOf calls visit with each flag of each command that has one of these types.
func flagsOf(t *testing.T, types string, visit func(path string, set func(string) error)) {
	t.Helper()
	found := 0
	var walk func(c *cobra.Command)
	walk = func(c *cobra.Command) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if strings.Contains(types, " "+f.Value.Type()+" ") {
				found++
				visit(c.CommandPath()+" --"+f.Name, func(s string) error { return c.Flags().Set(f.Name, s) })
			}
		})
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(newRootCommand(&environment{stdout: io.Discard, stderr: io.Discard}))
	if found < 10 {
		t.Fatalf("only %d flags of type%s were found", found, types)
	}
}

const numbers = " int int8 int16 int32 int64 uint uint8 uint16 uint32 uint64 count intSlice uintSlice "

// A token that is written in another way than as it was printed is no token: read as
// octal or hexadecimal, it is that of another lease.
func TestP4_NumberFlagsTakeDecimalDigitsOnly(t *testing.T) {
	flagsOf(t, numbers, func(flag string, set func(string) error) {
		for _, s := range []string{"020", "0x10", "0X10", "1_6", "0b10", "0o20", "+16", "-16", "16.0", "1e1", " 16", "16 ", "١٦", ""} {
			if set(s) == nil {
				t.Errorf("%s takes %q", flag, s)
			}
		}
	})
	n := workingNode(t)
	put := []string{"kv", "put", "k", "v", "--endpoints", n.URL}
	for _, token := range []string{"020", "0x10", "1_6"} {
		refused := func(how string, args ...string) {
			t.Helper()
			if code, _, stderr := command(t, "", args...); code != exitUsage || !strings.Contains(strings.ToLower(stderr), "token") {
				t.Errorf("%s %s: exit %d: %s", how, token, code, stderr)
			}
		}
		refused("--token", append(put, "--token", token)...)
		refused("file", append(put, "--config", writeConfig(t, "kv: {put: {token: "+token+"}}"))...)
		t.Setenv("FENCEPOST_TOKEN", token)
		refused("FENCEPOST_TOKEN", put...)
		t.Setenv("FENCEPOST_TOKEN", "")
	}
	if len(n.requests) != 0 {
		t.Errorf("%d requests were sent", len(n.requests))
	}
}

// A number or duration that a command cannot mean is refused with the flag's name,
// before anything is done with it.
func TestP15_LimitsAndDurationsAreChecked(t *testing.T) {
	refuses := func(values ...string) func(string, func(string) error) {
		return func(flag string, set func(string) error) {
			_, name, _ := strings.Cut(flag, "--")
			for _, s := range values {
				if err := set(s); err == nil || !strings.Contains(err.Error(), "--"+name) {
					t.Errorf("%s %s: got %v", flag, s, err)
				}
			}
		}
	}
	flagsOf(t, numbers, refuses("-1", "9007199254740992", "18446744073709551615"))
	flagsOf(t, " duration ", refuses("-1s", "2562047h47m16s", "5", "soon", ""))
	for _, args := range [][]string{
		{"acquire", "a", "--wait", "2562047h47m16s"}, {"acquire", "a", "--ttl", "0s"}, {"acquire", "a", "--ttl", "25h"}, {"acquire", "a", "--grace", "2m"},
		{"renew", "a", "--token", "5", "--ttl", "-1s"}, {"lock", "a", "--ttl", "1ms", "--", "true"}, {"lock", "a", "--kill-after", "-1s", "--", "true"},
		{"server", "--max-leases", "-1"}, {"server", "--max-leases", "0"}, {"server", "--max-data-bytes", "0"}, {"server", "--waiter-grace", "-1s"},
		{"leases", "--timeout", "2562047h47m16s"}, {"bench", "--duration", "1ms"}, {"bench", "--clients", "016"}, {"server", "--http-addr", "127.0.0.1:0", "--heartbeat-timeout", "100ms", "--election-timeout", "60ms"}, {"server", "--http-addr", "127.0.0.1:0", "--name", "n1 "}, {"dev", "--nodes", "0"}, {"dev", "--watch-history", "0"},
	} {
		flag := args[len(args)-2]
		if args[0] == "lock" {
			flag = args[2]
		}
		if code, _, stderr := command(t, "", args...); code != exitUsage || !strings.Contains(stderr, flag) {
			t.Errorf("%v: exit %d: %s", args, code, stderr)
		}
	}
}
