// Package options reads the flags of a command from the command line, the environment and a
// file, and warns about settings that are not used as given. See docs/guide/options.md.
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

// Sources has, by flag, the variable or the line of the file that has set it.
type Sources map[string]string

// Fill sets the flags of a command that the command line left open: from the environment, else
// from the file that --config names. It runs before anything reads a flag.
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

// Of says where the value of a flag came from, for an error about it.
func (s Sources) Of(flag string) string { return cmp.Or(s[flag], "--"+flag) }

// InFile reports whether the value of a flag came from the configuration file.
func (s Sources) InFile(flag string) bool { return s[flag] != "" && s[flag] != variableSource(flag) }

func variableSource(flag string) string { return "environment variable " + Variable(flag) }

// hasMoreDocuments says whether anything follows the first YAML document.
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

// settable says whether a flag may come from outside the command line. "version"
// may not: images tend to set FENCEPOST_VERSION for other ends.
func settable(f *pflag.Flag) bool { return f.Name != "help" && f.Name != "version" }

// Variable is the name of the environment variable that sets a flag.
func Variable(flag string) string {
	return "FENCEPOST_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// fromEnvironment ignores empty variables: a shell that clears one often leaves
// it so. 'fencepost lock' sets a lease and its token. That lease is not the one of a token
// on the command line, and --force takes no token.
func (s Sources) fromEnvironment(flags *pflag.FlagSet) error {
	var errs []error
	ignored := overriddenFlags(flags) // --auth-token if --auth-token-file has a value, and the reverse
	ignored["lease"], ignored["token"] = flags.Changed("token"), flags.Changed("force")
	flags.VisitAll(func(f *pflag.Flag) {
		value := os.Getenv(Variable(f.Name))
		if f.Changed || value == "" || !settable(f) || ignored[f.Name] || Has(f, NoVariable) {
			return
		}
		if f.Value.Type() == "bool" {
			value = plainBool(value)
		}
		s[f.Name] = variableSource(f.Name)
		if err := flags.Set(f.Name, value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.Of(f.Name), err))
		}
	})
	return errors.Join(errs...)
}

// fromFile checks the whole file, so that a mistake shows whatever command is
// run, and applies the part that is on the way to cmd.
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
	// working directory. It is no flag, so takePathsKey removes it.
	pathsFromConfig, err := takePathsKey(doc.Content[0], configPath)
	if err != nil {
		return err
	}
	values := make(map[string]*yaml.Node)
	if err := readSection(doc.Content[0], cmd.Root(), cmd, values); err != nil {
		return err
	}
	ignored := overriddenFlags(cmd.Flags())
	for _, name := range slices.Sorted(maps.Keys(values)) {
		f, n := cmd.Flags().Lookup(name), values[name]
		if f == nil || f.Changed || ignored[name] {
			continue
		}
		source := fmt.Sprintf("%s: line %d: %s", stream.InputName(configPath), n.Line, name)
		if n.Kind == yaml.AliasNode {
			n = n.Alias
		}
		if n.Tag == "!!null" && !Has(f, Check) {
			review.warnings = append(review.warnings, source+" is empty, and counts as left out")
			continue
		}
		if pathsFromConfig && isPath(f) && n.Kind == yaml.ScalarNode {
			n = new(*n) // an alias may share it
			if n.Value, err = resolveFlagPath(f, configPath, n.Value); err != nil {
				return err
			}
		}
		if isPath(f) {
			// Warn if the path is missing in the working directory, but exists beside the configuration file.
			review.warnIfBesideConfig(configPath, source, n.Value)
		}
		s[name] = source
		if err := setFromFile(cmd.Flags(), f, n); err != nil {
			return fmt.Errorf("line %d: %s: %w", n.Line, name, err)
		}
	}
	return nil
}

// setFromFile sets a flag. Items that may contain commas are set one by one.
func setFromFile(flags *pflag.FlagSet, f *pflag.Flag, n *yaml.Node) error {
	value, err := flagValue(n)
	if err != nil {
		return err
	}
	pairs, isPairs := f.Value.(*pairsValue)
	switch kind := f.Value.Type(); {
	case n.Tag == "!!null" && value != "": // an empty value is the flag's to refuse, or gets a warning
		return errors.New("must not be null, which would switch off a check: give a value, or remove the line")
	case kind == "bool":
		err = flags.Set(f.Name, plainBool(value))
	case (kind == "int" || kind == "size") && n.Tag == "!!float":
		err = flags.Set(f.Name, plainNumber(value))
	case kind == "stringArray" && n.Kind != yaml.ScalarNode, isPairs && n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			if n.Kind != yaml.SequenceNode || item.Tag == "!!null" { // as a prefix, "" would allow all names
				return errors.New("must be a list of plain values")
			}
			err = errors.Join(err, flags.Set(f.Name, item.Value))
		}
	case isPairs && n.Kind == yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			if v := n.Content[i+1]; v.Tag != "!!null" || v.Value == "" {
				pairs.add(n.Content[i].Value, v.Value)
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
	for i := 0; i+1 < len(n.Content); i += 2 {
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
			// suggestKey returns ": did you mean …?", or "".
			return fmt.Errorf("line %d: unknown key %q: it is neither a flag nor a command of %q%s", key.Line, key.Value, owner.CommandPath(), suggestKey(owner, key.Value))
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

// flagValue is a YAML value as a flag's text: lists and mappings as the flags
// that take several values write them.
func flagValue(n *yaml.Node) (string, error) {
	switch n.Kind {
	case yaml.AliasNode:
		return flagValue(n.Alias)
	case yaml.ScalarNode:
		return n.Value, nil
	case yaml.SequenceNode:
		parts := make([]string, len(n.Content))
		for i, item := range n.Content {
			if item.Kind != yaml.ScalarNode || item.Tag == "!!null" && item.Value != "" {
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

// FillFromFile sets the flags of a command from a file alone, as for a process on another machine.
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
