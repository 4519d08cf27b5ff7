package installed

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The paths in deploy/fencepost.service.
const (
	usualConfig  = "/etc/fencepost/fencepost.yaml"
	usualDataDir = "/var/lib/fencepost"
)

// A unit is how systemd runs this machine's node. It is zero if there is no unit.
type unit struct {
	config  string
	dataDir string // "": the unit leaves that to its configuration file
	unknown string // why dataDir may be wrong; "": it is right
	user    string
	enabled bool

	runsThisProcess bool // then nothing else is set
}

// readUnit asks systemd, because a drop-in may have changed the paths. Without an answer, as in
// a rescue system, it reads the unit's files.
func readUnit(ctx context.Context) unit {
	s := askSystemd(ctx)
	if s.command == "" {
		s = readUnitFiles(unitDirectories())
	}
	return s.unit()
}

func (s service) unit() unit {
	if s.command == "" {
		return unit{}
	}
	if s.invocation != "" && s.invocation == os.Getenv("INVOCATION_ID") {
		return unit{runsThisProcess: true}
	}
	variables, unreadable := s.variables()
	args := words(os.Expand(s.command, func(name string) string {
		if value, ok := variables[name]; ok {
			return value
		}
		return "$" + name // a shell may set it
	}))
	u := unit{
		config:  s.absolute(cmp.Or(flagPath(args, "--config"), variables["FENCEPOST_CONFIG"])),
		dataDir: s.absolute(cmp.Or(flagPath(args, "--data-dir"), variables["FENCEPOST_DATA_DIR"])),
		user:    s.user,
		enabled: s.enabled,
	}
	if strings.Contains(u.config, "$") || u.config == "" && unreadable != "" {
		u.config = usualConfig
	}
	switch {
	case u.config == "": // such as for a script, which may do anything
		return unit{config: usualConfig, dataDir: cmp.Or(u.dataDir, usualDataDir), user: s.user}
	case unreadable != "" && (u.dataDir == "" || strings.Contains(u.dataDir, "$")):
		u.unknown = "you can't read " + unreadable
	case strings.Contains(u.dataDir, "$"):
		u.unknown = "its --data-dir has a variable that the unit does not set"
	}
	return u
}

// variables returns the service's environment, and the name of an environment file that is missing from it.
func (s service) variables() (variables map[string]string, unreadable string) {
	variables = map[string]string{
		"STATE_DIRECTORY":         filepath.Join("/var/lib", s.stateDirectory),
		"CONFIGURATION_DIRECTORY": filepath.Join("/etc", s.configDirectory),
	}
	for _, assignment := range s.environment {
		name, value, _ := strings.Cut(assignment, "=")
		variables[name] = value
	}
	for _, pattern := range s.environmentFiles {
		for _, file := range matches(pattern) {
			text, err := os.ReadFile(file)
			if os.IsPermission(err) {
				unreadable = file
			}
			for name, value := range assignments(string(text)) {
				variables[name] = strings.Join(words(value), " ")
			}
		}
	}
	return variables, unreadable
}

// matches returns the pattern itself if it finds no file, because a directory on the way may be closed to this user.
func matches(pattern string) []string {
	if files, _ := filepath.Glob(pattern); len(files) > 0 {
		return files
	}
	return []string{pattern}
}

func (s service) absolute(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join("/", strings.TrimLeft(s.workingDirectory, "-!"), path)
}

// flagPath returns the last value of a flag. systemctl prints arguments without quotes, so a path
// with spaces is several words. They count as one if that path exists.
func flagPath(args []string, flag string) (path string) {
	for i, arg := range args {
		rest := args[i+1:]
		if value, ok := strings.CutPrefix(arg, flag+"="); ok {
			rest = slices.Concat([]string{value}, rest)
		} else if arg != flag {
			continue
		}
		for count := 1; count <= len(rest) && !strings.HasPrefix(rest[count-1], "-"); count++ {
			joined := strings.Join(rest[:count], " ")
			if _, err := os.Lstat(joined); count == 1 || err == nil {
				path = joined
			}
		}
	}
	return path
}
