// Package options sets the flags of a subcommand from three sources. In order of priority, they are the command line,
// the FENCEPOST_* environment variables, and the YAML file that --config names. It also warns about settings that are
// not used as given. docs/guide/options.md describes this for users.
//
// In the configuration file, each command has a section: a mapping whose keys are the command's flags and the names
// of its subcommands. The top level is the section of the root command.
//
// A trait is a label that package main attaches to a flag or a command, to say how this package is to treat it. Has
// tests for a flag's trait, and traits.go describes all of them. For example, File and Directory mark a flag that
// takes a path, and Local marks a command that is no client of a cluster. SafetyCheck marks a flag such as
// --if-version or --dry-run, which does harm if it is left out by mistake.
//
// A flagReview collects the warnings about one command (warnings.go). Its method text(flag) returns a flag's value,
// and warnIf(flag, condition, ...) adds a warning if the flag was set and the condition holds. The package also has
// flag types for numbers, durations, sizes, times and key=value pairs.
//
// stream.Stdio is "-", which stands for stdin in place of a file name.
package options

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/internal/yamlindent"
)

// Sources maps a flag's name to a description of the environment variable or configuration line that has set it. A
// flag that was given on the command line, or not at all, has no entry.
type Sources map[string]string

// Fill sets the flags of cmd that the command line did not set: from the environment, or else from the file that
// --config names. It returns where those values came from, and warnings about the settings and about args, the
// positional arguments. in opens the configuration file, which may be stdin. Call Fill before anything reads a flag.
func Fill(cmd *cobra.Command, args []string, in stream.Input) (s Sources, warnings []string, err error) {
	s = Sources{}
	review := &flagReview{FlagSet: cmd.Flags(), cmd: cmd, command: strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")}
	// These two checks must see only the flags of the command line, so they come first.
	review.checkGlobalFlags()
	review.checkEmptyVariables()
	if err := s.fromEnvironment(cmd.Flags()); err != nil {
		return nil, nil, err
	}
	if path := review.text("config"); path != "" {
		raw, err := in.Read(cmd.Context(), path)
		if err != nil {
			return nil, nil, fmt.Errorf("read --config: %w", err)
		}
		if err := s.fromFile(raw, cmd, review); err != nil {
			// yamlindent finds wrong indents and invisible characters, which make YAML mean something other than it
			// seems to.
			return nil, nil, fmt.Errorf("%s: %w", stream.InputName(path), yamlindent.Explain(raw, err))
		}
		for _, w := range yamlindent.Warnings(raw) {
			review.warnings = append(review.warnings, fmt.Sprintf("%s: %v", stream.InputName(path), w))
		}
		review.warnIf("config", hasMoreDocuments(raw), "has several YAML documents: all but the first are ignored")
	}
	review.checkValues()
	review.checkNames(args)
	review.checkMisspeltVariables(cmd)
	return s, review.warnings, nil
}

// Of describes where a flag's value came from, for use in an error message.
func (s Sources) Of(flag string) string { return cmp.Or(s[flag], "--"+flag) }

// InFile reports whether the value of a flag came from the configuration file.
func (s Sources) InFile(flag string) bool { return s[flag] != "" && s[flag] != variableSource(flag) }

func variableSource(flag string) string { return "environment variable " + Variable(flag) }

// hasMoreDocuments reports whether anything other than empty documents follows the first YAML document.
func hasMoreDocuments(raw []byte) bool {
	d := yaml.NewDecoder(bytes.NewReader(raw))
	for first := true; ; first = false {
		var doc yaml.Node
		if err := d.Decode(&doc); err != nil {
			return !errors.Is(err, io.EOF)
		}
		if !first && doc.Content[0].Tag != "!!null" {
			return true
		}
	}
}

// settable reports whether the environment or the configuration file may set a flag. --version is excluded because
// container images often set FENCEPOST_VERSION for other purposes.
func settable(f *pflag.Flag) bool { return f.Name != "help" && f.Name != "version" }

// Variable returns the name of the environment variable that sets a flag.
func Variable(flag string) string {
	return "FENCEPOST_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// fromEnvironment sets the flags that are still unset from their environment variables. It ignores empty variables,
// because scripts often clear a variable by making it empty.
func (s Sources) fromEnvironment(flags *pflag.FlagSet) error {
	var errs []error
	ignored := overriddenAuthFlags(flags)
	// 'fencepost lock' sets FENCEPOST_LEASE and FENCEPOST_TOKEN for its job. A --token on the command line need not
	// belong to that lease, so FENCEPOST_LEASE is then ignored. --force is used instead of a token, so with it
	// FENCEPOST_TOKEN is ignored.
	ignored["lease"] = flags.Changed("token")
	ignored["token"] = flags.Changed("force")
	flags.VisitAll(func(f *pflag.Flag) {
		value := os.Getenv(Variable(f.Name))
		if f.Changed || value == "" || !settable(f) || ignored[f.Name] || Has(f, NoVariable) {
			return
		}
		if f.Value.Type() == "bool" {
			value = normalizeBool(value)
		}
		s[f.Name] = variableSource(f.Name)
		if err := flags.Set(f.Name, value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.Of(f.Name), err))
		}
	})
	return errors.Join(errs...)
}

// fromFile sets the flags that are still unset from raw, the content of the configuration file. It uses the sections
// of cmd and its ancestors. It checks the keys of all other sections too, so that a mistake is reported whichever
// subcommand runs.
func (s Sources) fromFile(raw []byte, cmd *cobra.Command, review *flagReview) error {
	var doc yaml.Node
	if err := yaml.Unmarshal(raw, &doc); err != nil {
		return err
	}
	if len(doc.Content) == 0 {
		return nil // empty
	}
	configPath := review.text("config")
	// The top-level key paths-from-config says that relative paths start at the file's directory, and not at the
	// working directory. It is no flag, so takePathsFromConfig removes it.
	pathsFromConfig, err := takePathsFromConfig(doc.Content[0], configPath)
	if err != nil {
		return err
	}
	values := make(map[string]*yaml.Node)
	if err := readSection(doc.Content[0], cmd.Root(), cmd, values); err != nil {
		return err
	}
	ignored := overriddenAuthFlags(cmd.Flags())
	for _, name := range slices.Sorted(maps.Keys(values)) {
		f, n := cmd.Flags().Lookup(name), values[name]
		if f == nil || f.Changed || ignored[name] {
			continue
		}
		source := fmt.Sprintf("%s: line %d: %s", stream.InputName(configPath), n.Line, name)
		if n.Kind == yaml.AliasNode {
			n = n.Alias
		}
		// A null value counts as left out. But that would silently switch off a safety check, so for such a flag the
		// null goes on to setFromFile.
		if n.Tag == "!!null" && !Has(f, SafetyCheck) {
			review.warnings = append(review.warnings, source+" is empty, and counts as left out")
			continue
		}
		if pathsFromConfig && isPath(f) && n.Kind == yaml.ScalarNode {
			n = new(*n) // change a copy, because a YAML alias may refer to the same node
			if n.Value, err = resolveFlagPath(f, configPath, n.Value); err != nil {
				return err
			}
		}
		if isPath(f) {
			review.warnIfBesideConfig(configPath, source, n.Value)
		}
		s[name] = source
		if err := setFromFile(cmd.Flags(), f, n); err != nil {
			return fmt.Errorf("line %d: %s: %w", n.Line, name, err)
		}
	}
	return nil
}

// isExplicitNull reports whether n is written as "null" or "~". YAML gives a key without any value the tag !!null, too.
func isExplicitNull(n *yaml.Node) bool { return n.Tag == "!!null" && n.Value != "" }

// setFromFile sets a flag to a YAML value. The items of a stringArray flag or a Pairs flag may contain commas, so
// they are set one by one, instead of being joined into one string.
func setFromFile(flags *pflag.FlagSet, f *pflag.Flag, n *yaml.Node) error {
	value, err := flagValue(n)
	if err != nil {
		return err
	}
	pairs, isPairs := f.Value.(*pairsValue)
	switch kind := f.Value.Type(); {
	// YAML gives the tag !!null both to an explicit "null" or "~", and to a key without any value. Refuse the first.
	// The second sets the flag to "", which the flag either refuses, or which causes a warning later.
	case n.Tag == "!!null" && value != "":
		return errors.New("must not be null, which would switch off a check: give a value, or remove the line")
	case kind == "bool":
		err = flags.Set(f.Name, normalizeBool(value))
	case (kind == "int" || kind == "size") && n.Tag == "!!float":
		err = flags.Set(f.Name, floatToDigits(value))
	// A list for a repeatable flag or a Pairs flag. A mapping for a repeatable flag also comes here, and is refused.
	case kind == "stringArray" && n.Kind != yaml.ScalarNode, isPairs && n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			// An item without a value is refused: it would become "", which as a permission's prefix allows all
			// names.
			if n.Kind != yaml.SequenceNode || item.Tag == "!!null" {
				return errors.New("must be a list of plain values")
			}
			err = errors.Join(err, flags.Set(f.Name, item.Value))
		}
	case isPairs && n.Kind == yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			key, v := n.Content[i], n.Content[i+1]
			if !isExplicitNull(v) {
				pairs.add(key.Value, v.Value)
			}
		}
	default:
		err = flags.Set(f.Name, value)
	}
	return err
}

// readSection checks n, which is the section of the command owner, and stores the settings of owner's flags in
// values. It then descends into the sections of owner's subcommands.
//
// target is the subcommand that is being run, such as 'kv put'. The section on the way to target (first "kv", then
// "put") is read last, so that its values replace those from n. The other sections are only checked.
func readSection(n *yaml.Node, owner, target *cobra.Command, values map[string]*yaml.Node) error {
	if n.Kind == yaml.ScalarNode && n.Tag == "!!null" {
		return nil
	}
	if n.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: %s must be a mapping", n.Line, owner.CommandPath())
	}
	seen := make(map[string]bool)
	var nextSection *yaml.Node
	var nextCommand *cobra.Command
	for i := 0; i+1 < len(n.Content); i += 2 { // Content alternates keys and values
		key, value := n.Content[i], n.Content[i+1]
		if seen[key.Value] {
			return fmt.Errorf("line %d: %q stands twice", key.Line, key.Value)
		}
		seen[key.Value] = true
		// The key names either a subcommand, whose section follows, or a flag.
		if j := slices.IndexFunc(owner.Commands(), func(c *cobra.Command) bool { return c.Name() == key.Value }); j >= 0 {
			sub := owner.Commands()[j]
			if leadsTo(sub, target) {
				nextSection, nextCommand = value, sub
				continue
			}
			if err := readSection(value, sub, target, make(map[string]*yaml.Node)); err != nil {
				return err
			}
			continue
		}
		f := owner.LocalFlags().Lookup(key.Value)
		if f == nil || !settable(f) || f.Name == "config" {
			return fmt.Errorf("line %d: unknown key %q: it is neither a flag nor a command of %q%s", key.Line, key.Value, owner.CommandPath(), didYouMeanKey(owner, key.Value))
		}
		values[key.Value] = value
	}
	if nextSection != nil {
		return readSection(nextSection, nextCommand, target, values)
	}
	return nil
}

// leadsTo reports whether c is target or one of its ancestors.
func leadsTo(c, target *cobra.Command) bool {
	for ; target != nil; target = target.Parent() {
		if target == c {
			return true
		}
	}
	return false
}

// flagValue converts a YAML value to the text that the flag would get on the command line. A list becomes "a,b", and
// a mapping becomes "a=1,b=2".
func flagValue(n *yaml.Node) (string, error) {
	switch n.Kind {
	case yaml.AliasNode:
		return flagValue(n.Alias)
	case yaml.ScalarNode:
		return n.Value, nil
	case yaml.SequenceNode:
		parts := make([]string, len(n.Content))
		for i, item := range n.Content {
			if item.Kind != yaml.ScalarNode || isExplicitNull(item) {
				return "", errors.New("must be a list of plain values")
			}
			parts[i] = item.Value
		}
		return strings.Join(parts, ","), nil
	case yaml.MappingNode:
		var parts []string
		for i := 0; i+1 < len(n.Content); i += 2 {
			if n.Content[i+1].Kind != yaml.ScalarNode {
				return "", errors.New("must be a mapping of plain values")
			}
			parts = append(parts, n.Content[i].Value+"="+n.Content[i+1].Value)
		}
		return strings.Join(parts, ","), nil
	}
	return "", errors.New("must be a value")
}

// FillFromFile sets the flags of cmd from a configuration file, and ignores the environment. It serves to check a
// file that a process on another machine will read.
func FillFromFile(cmd *cobra.Command, path string) error {
	raw, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags([]string{"--config", path}); err != nil {
		return err
	}
	err = Sources{}.fromFile(raw, cmd, &flagReview{FlagSet: cmd.Flags()})
	return yamlindent.Explain(raw, err)
}
