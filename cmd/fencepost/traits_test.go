package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/options"
)

func TestFlagsDeclareWhatTheirNamesSuggest(t *testing.T) {
	t.Parallel()
	suggests := map[options.Trait]*regexp.Regexp{
		options.File:          regexp.MustCompile(`file$|-config$|tls-`),
		options.Directory:     regexp.MustCompile(`dir$`),
		options.CA:            regexp.MustCompile(`-ca$`),
		options.PrivateKey:    regexp.MustCompile(`tls-(key|cert)$`),
		options.ListenAddress: regexp.MustCompile(`-addr$`),
		options.SafetyCheck:   regexp.MustCompile(`^(if-|fence|protect|dry-run)|once|tls-`),
	}
	var check func(*cobra.Command)
	check = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			for trait, name := range suggests {
				if name.MatchString(f.Name) && !options.Has(f, trait) && f.Name != "node-dir" { // which is on another machine
					t.Errorf("%s --%s is not declared as %s", cmd.CommandPath(), f.Name, trait)
				}
			}
		})
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(newRootCommand(new(environment)))
}

func TestPathsFromConfigKeepsAPathThatWorksInTheWorkingDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	write("main.go", "") // the working directory has one, too
	for value, want := range map[string]string{"beside": write("beside", ""), "main.go": "main.go", "none": "none", "-": "-"} {
		config := write("f.yaml", "paths-from-config: true\ninit: {push: {ssh-config: '"+value+"'}}\nkv: {put: {file: '"+value+"'}}")
		for command, flag := range map[string]string{"init push": "ssh-config", "kv put": "file"} {
			cmd, err := commandFromFile(new(environment), config, strings.Fields(command)...)
			if err != nil {
				t.Fatal(err)
			}
			if got := cmd.Flag(flag).Value.String(); got != want {
				t.Errorf("%s: %s: got %q, want %q", flag, value, got, want)
			}
		}
	}
}
