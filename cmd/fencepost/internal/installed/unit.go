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

// A unit describes how systemd runs this machine's node. It is zero if there is no unit. It is derived from
// rawSettings.
type unit struct {
	config            string // the path of the configuration file
	dataDir           string // the data directory; "" if the unit leaves that to its configuration file
	whyDataDirUnknown string // "" if dataDir could be determined
	user              string
	enabled           bool

	runsThisProcess bool // the unit has started this process; no other field is set then
}

// readUnit returns this machine's unit. It asks systemd first, because a drop-in file may override the unit's paths. If
// systemd does not answer, as in a rescue system, it reads the unit's files.
func readUnit(ctx context.Context) unit {
	s := askSystemd(ctx)
	if s.command == "" {
		s = readUnitFiles(unitDirectories())
	}
	return s.unit()
}

// unit finds the configuration file and the data directory in the unit's command line and environment.
func (s rawSettings) unit() unit {
	if s.command == "" {
		return unit{}
	}
	// systemd gives each start of a unit an ID, and passes it to the process in INVOCATION_ID.
	if s.invocation != "" && s.invocation == os.Getenv("INVOCATION_ID") {
		return unit{runsThisProcess: true}
	}
	variables, unreadableFile := s.variables()
	// Expand the variables in the command line, and split it into words.
	args := splitQuoted(os.Expand(s.command, func(name string) string {
		if value, ok := variables[name]; ok {
			return value
		}
		return "$" + name // keep an unknown variable, which a shell may set; a "$" in a path then shows that it is unknown
	}))
	u := unit{
		config:  s.absolute(cmp.Or(flagPath(args, "--config"), variables["FENCEPOST_CONFIG"])),
		dataDir: s.absolute(cmp.Or(flagPath(args, "--data-dir"), variables["FENCEPOST_DATA_DIR"])),
		user:    s.user,
		enabled: s.enabled,
	}
	// Assume the usual configuration file if its path has an unknown variable, or if the path is missing and may be set
	// in the unreadable environment file.
	if strings.Contains(u.config, "$") || u.config == "" && unreadableFile != "" {
		u.config = usualConfig
	}
	switch {
	// The unit names no configuration. It may run a script, which could do anything, so assume the usual paths.
	case u.config == "":
		return unit{config: usualConfig, dataDir: cmp.Or(u.dataDir, usualDataDir), user: s.user}
	// The data directory is missing or has an unknown variable, and the unreadable file may define it.
	case unreadableFile != "" && (u.dataDir == "" || strings.Contains(u.dataDir, "$")):
		u.whyDataDirUnknown = "you can't read " + unreadableFile
	case strings.Contains(u.dataDir, "$"):
		u.whyDataDirUnknown = "its --data-dir has a variable that the unit does not set"
	}
	return u
}

// variables returns the unit's environment variables. If this user may not read one of the environment files,
// unreadableFile is that file's name.
func (s rawSettings) variables() (variables map[string]string, unreadableFile string) {
	// systemd itself sets these two, from the unit's StateDirectory and ConfigurationDirectory.
	variables = map[string]string{
		"STATE_DIRECTORY":         filepath.Join("/var/lib", s.stateDirectory),
		"CONFIGURATION_DIRECTORY": filepath.Join("/etc", s.configDirectory),
	}
	for _, assignment := range s.environment {
		name, value, _ := strings.Cut(assignment, "=")
		variables[name] = value
	}
	for _, pattern := range s.environmentFiles {
		for _, file := range globOrPattern(pattern) {
			text, err := os.ReadFile(file)
			if os.IsPermission(err) {
				unreadableFile = file
			}
			for name, value := range assignments(string(text)) {
				variables[name] = strings.Join(splitQuoted(value), " ")
			}
		}
	}
	return variables, unreadableFile
}

// globOrPattern returns the files that match a glob pattern. If there are none, it returns the pattern itself: this
// user may be unable to list a parent directory, and reading the path then reveals the permission error.
func globOrPattern(pattern string) []string {
	if files, _ := filepath.Glob(pattern); len(files) > 0 {
		return files
	}
	return []string{pattern}
}

// absolute resolves a relative path against the unit's working directory.
func (s rawSettings) absolute(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	// A leading "-" or "!" is systemd's mark for a directory that may be missing, and is not part of the path.
	return filepath.Join("/", strings.TrimLeft(s.workingDirectory, "-!"), path)
}

// flagPath returns the path that args give to a flag, as "--flag PATH" or "--flag=PATH", or "" if there is none. If the
// flag is repeated, the last one counts.
func flagPath(args []string, flag string) (path string) {
	for i, arg := range args {
		rest := args[i+1:]
		if value, ok := strings.CutPrefix(arg, flag+"="); ok {
			rest = slices.Concat([]string{value}, rest)
		} else if arg != flag {
			continue
		}
		// systemctl prints arguments without quotes, so a path with spaces is several words. Take the first word, and
		// then try longer runs of words, up to the next flag. The longest run that exists as a path wins.
		for count := 1; count <= len(rest) && !strings.HasPrefix(rest[count-1], "-"); count++ {
			joined := strings.Join(rest[:count], " ")
			if _, err := os.Lstat(joined); count == 1 || err == nil {
				path = joined
			}
		}
	}
	return path
}
