package main

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/options"
)

func TestAFixedWordMayHaveAnyLetterCase(t *testing.T) {
	for _, tt := range []struct{ command, flag, typed, want string }{
		{"version", "output", "JSON", "json"},
		{"acquire", "output", "Token\r\n", "token"},
		{"kv put", "guard", "HELD", "held"},
		{"kv delete", "guard", "Latest", "latest"},
		{"watch", "kind", "Lease, KV", "[lease,kv]"},
		{"watch", "kind", `"Lease","REFUSAL"`, "[lease,refusal]"},
		{"bench", "works", "Hand-Off,READ", "[hand-off,read]"},
		{"guard sql", "dialect", "Postgres", "postgres"},
		{"demo", "sql", "SQLite", "sqlite"},
		{"server", "log-level", "INFO", "info"},
		{"acquire", "holder", "Alice", "Alice"}, // no fixed word
	} {
		t.Run(tt.command+" "+tt.flag, func(t *testing.T) {
			path := strings.Fields(tt.command)
			check := func(how string, args ...string) {
				t.Helper()
				if got, _, stderr := spelledAs(t, tt.flag, append(path, args...)...); got != tt.want {
					t.Errorf("%s %q: got %q, want %q: %s", how, tt.typed, got, tt.want, stderr)
				}
			}
			check("flag", "--"+tt.flag+"="+tt.typed)
			text := fmt.Sprintf("{%s: %q}", tt.flag, tt.typed)
			for i := len(path) - 1; i >= 0 && tt.flag != "output"; i-- {
				text = "{" + path[i] + ": " + text + "}"
			}
			check("file", "--config", writeConfig(t, text))
			t.Setenv(options.Variable(tt.flag), tt.typed)
			check("variable")
		})
	}
}

func TestAnAuthTokenInPlaceOfAFixedWordStaysHidden(t *testing.T) {
	secret := strings.Repeat("Q", 26)
	code, _, stderr := command(t, "", "guard", "sql", "--dialect", "fp_"+secret)
	if code != exitUsage || strings.Contains(strings.ToUpper(stderr), secret) {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

func TestAnArgumentThatCannotBeAFlagIsNotEchoed(t *testing.T) {
	for _, argument := range []string{
		"-----BEGIN PRIVATE KEY-----\nsesame\n-----END PRIVATE KEY-----",
		"---sesame", "---\npassword: sesame", "--=sesame", "-=sesame",
		"-- sesame", "--sesame\nstreet", "--sesame street=1", "--unknown=sesame",
		"- sesame", "-sesame\n", "-x=sesame", "-c=sesame", "-9sesame_Xk3", "-Xk3sesame==", "-ésesame",
		"-" + strings.Repeat("sesame", 10),
		"-hello sesame", "-open sesame", "-oXk3sesame", // -h and -o are flags
	} {
		for _, args := range [][]string{
			{"kv", "put", "key", argument},
			{"lock", "job", argument, "--", "true"},
			{"guard", "sql", argument},
			{argument},
		} {
			code, stdout, stderr := command(t, "", args...)
			if code != exitUsage || strings.Contains(stdout+stderr, "sesame") || !strings.Contains(stderr, "goes after --") {
				t.Errorf("%q: exit %d: %s%s", args, code, stdout, stderr)
			}
		}
	}
}
