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

const (
	unitName = "fencepost.service"
	// systemctlTimeout keeps a systemd that hangs from blocking a start.
	systemctlTimeout = 10 * time.Second
)

// A service has the unit's settings, in which no variable is expanded yet.
type service struct {
	command          string   // "": there is no unit
	environment      []string // NAME=VALUE
	environmentFiles []string
	workingDirectory string
	stateDirectory   string
	configDirectory  string
	user             string
	enabled          bool
	invocation       string // identifies the unit's latest start
}

func askSystemd(ctx context.Context) (s service) {
	const properties = "ExecStart,Environment,EnvironmentFiles,WorkingDirectory,StateDirectory,ConfigurationDirectory,User,UnitFileState,InvocationID"
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "systemctl", "show", "-p", properties, unitName).Output()
	for name, value := range assignments(string(out)) {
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

// readUnitFiles reads the unit's file and its drop-ins. It looks past a mask, because a masked unit still has its data.
func readUnitFiles(directories []string) (s service) {
	var text []byte
	dropIns := map[string]string{} // by name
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
	specifiers := strings.NewReplacer("%S", "/var/lib", "%E", "/etc", "%N", "fencepost", "%p", "fencepost", "%%", "%")
	for name, value := range assignments(specifiers.Replace(strings.Join(parts, "\n"))) {
		if name == "ExecStart" {
			value = strings.Join(words(value), " ") // as systemctl prints it
		}
		s.set(name, value)
	}
	return s
}

// set takes one line of a unit. An empty value resets a list.
func (s *service) set(name, value string) {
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
		s.environment = extend(s.environment, words(value)...)
	case "EnvironmentFile":
		s.environmentFiles = extend(s.environmentFiles, strings.TrimPrefix(value, "-"))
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

// assignments yields the lines NAME=VALUE of a unit, an environment file or systemctl's answer. A comment's name is none that counts.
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

// words splits a text at spaces outside quotes, and removes the quotes.
func words(text string) (all []string) {
	const quoted = `"([^"]*)"|'([^']*)'`
	quotes := regexp.MustCompile(quoted)
	for _, word := range regexp.MustCompile(`(?:`+quoted+`|\S)+`).FindAllString(text, -1) {
		all = append(all, quotes.ReplaceAllString(word, "$1$2"))
	}
	return all
}
