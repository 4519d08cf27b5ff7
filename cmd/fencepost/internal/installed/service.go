package installed

import (
	"context"
	"iter"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// This file reads the raw settings of the systemd unit, from systemctl or from the unit's files. unit.go interprets
// them.

const (
	unitName = "fencepost.service"
	// systemctlTimeout keeps a systemd that hangs from blocking a start.
	systemctlTimeout = 10 * time.Second
)

// rawSettings holds the unit's settings, in which no variable is expanded yet.
type rawSettings struct {
	command          string   // the command line in ExecStart; "" if there is no unit
	environment      []string // NAME=VALUE
	environmentFiles []string
	workingDirectory string
	stateDirectory   string // relative to /var/lib
	configDirectory  string // relative to /etc
	user             string
	enabled          bool
	invocation       string // systemd's InvocationID, which identifies the unit's latest start
}

// askSystemd returns the unit's settings as systemctl reports them. They are empty if systemctl fails.
func askSystemd(ctx context.Context) (s rawSettings) {
	const properties = "ExecStart,Environment,EnvironmentFiles,WorkingDirectory,StateDirectory,ConfigurationDirectory,User,UnitFileState,InvocationID"
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "systemctl", "show", "-p", properties, unitName).Output()
	for name, value := range assignments(string(out)) {
		// Two properties are printed differently than in a unit file. Convert them to the form that set expects.
		switch name {
		case "ExecStart": // { path=PROGRAM ; argv[]=COMMAND ; ignore_errors=no ; … }
			_, value, _ = strings.Cut(value, "argv[]=")
			value, _, _ = strings.Cut(value, " ; ignore_errors=")
		case "EnvironmentFiles":
			name = "EnvironmentFile"
			value, _, _ = strings.Cut(value, " (ignore_errors=")
		}
		s.set(name, value)
	}
	return s
}

// unitDirectories are those that systemd searches, in its order.
func unitDirectories() []string {
	return []string{"/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"}
}

// readUnitFiles reads the unit's file, and its drop-ins: the *.conf files in fencepost.service.d that override its
// settings. An admin can disable ("mask") a unit by putting an empty file in its place. readUnitFiles skips that file
// and reads the real one, because a masked unit still has its data.
func readUnitFiles(directories []string) (s rawSettings) {
	var text []byte
	dropIns := map[string]string{} // maps a drop-in's file name to its path
	// Go backward, so that a file in an earlier directory overrides one of the same name in a later directory.
	for _, dir := range slices.Backward(directories) {
		if own, _ := os.ReadFile(filepath.Join(dir, unitName)); len(own) > 0 {
			text = own
		}
		files, _ := filepath.Glob(filepath.Join(dir, unitName+".d", "*.conf"))
		for _, file := range files {
			dropIns[filepath.Base(file)] = file
		}
	}
	if text == nil {
		return s
	}
	parts := []string{string(text)}
	for _, name := range slices.Sorted(maps.Keys(dropIns)) {
		dropIn, _ := os.ReadFile(dropIns[name])
		parts = append(parts, string(dropIn))
	}
	// Expand systemd's placeholders: the state and configuration directories, and the unit's name.
	specifiers := strings.NewReplacer("%S", "/var/lib", "%E", "/etc", "%N", "fencepost", "%p", "fencepost", "%%", "%")
	for name, value := range assignments(specifiers.Replace(strings.Join(parts, "\n"))) {
		if name == "ExecStart" {
			value = strings.Join(splitQuoted(value), " ") // remove the quotes, as systemctl does
		}
		s.set(name, value)
	}
	return s
}

// set applies one NAME=VALUE line of a unit. As in systemd, an empty value resets a list.
func (s *rawSettings) set(name, value string) {
	extend := func(list []string, items ...string) []string {
		if value == "" {
			return nil
		}
		return append(list, items...)
	}
	switch name {
	case "ExecStart":
		s.command = value
	case "Environment":
		s.environment = extend(s.environment, splitQuoted(value)...)
	case "EnvironmentFile":
		s.environmentFiles = extend(s.environmentFiles, strings.TrimPrefix(value, "-")) // "-" marks an optional file
	case "WorkingDirectory":
		s.workingDirectory = value
	case "StateDirectory":
		s.stateDirectory = value
	case "ConfigurationDirectory":
		s.configDirectory = value
	case "User":
		s.user = value
	case "UnitFileState":
		s.enabled = value == "enabled"
	case "InvocationID":
		s.invocation = value
	}
}

// assignments yields the NAME=VALUE lines of a unit, an environment file or systemctl's output. A backslash at the end
// of a line continues it. A comment such as "#User=x" is yielded too, but does no harm, because no setting is named
// "#User".
func assignments(text string) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
			name, value, ok := strings.Cut(line, "=")
			if ok && !yield(strings.TrimSpace(name), strings.TrimSpace(value)) {
				return
			}
		}
	}
}

// splitQuoted splits a text at spaces outside quotes, and removes the quotes.
func splitQuoted(text string) (all []string) {
	const quoted = `"([^"]*)"|'([^']*)'`
	quotes := regexp.MustCompile(quoted)
	for _, word := range regexp.MustCompile(`(?:`+quoted+`|\S)+`).FindAllString(text, -1) {
		all = append(all, quotes.ReplaceAllString(word, "$1$2"))
	}
	return all
}
