package options

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"fencepost/cmd/fencepost/internal/stream"
)

// This file resolves the relative paths in a configuration file.

// pathsFromConfigKey is a top-level key of the configuration file that is neither a flag nor a command. If it is true,
// relative paths in the file start at the file's directory. Otherwise they start at the working directory, like paths
// on the command line.
const pathsFromConfigKey = "paths-from-config"

func isPath(f *pflag.Flag) bool { return Has(f, File) || Has(f, Directory) }

// ServerInputs returns the flags that are set and name a file that a server reads. It leaves out the flags that only
// clients use.
func ServerInputs(flags *pflag.FlagSet) (inputs []*pflag.Flag) {
	flags.Visit(func(f *pflag.Flag) {
		if Has(f, File) && !Has(f, ClientOnly) && f.Value.String() != "" {
			inputs = append(inputs, f)
		}
	})
	return inputs
}

// takePathsFromConfig removes pathsFromConfigKey from top, the top-level mapping of the configuration file, and
// returns its value. It returns false if the key is absent.
func takePathsFromConfig(top *yaml.Node, configPath string) (bool, error) {
	// A YAML mapping's Content alternates keys and values.
	for i := 0; top.Kind == yaml.MappingNode && i+1 < len(top.Content); i += 2 {
		if key, value := top.Content[i], top.Content[i+1]; key.Value == pathsFromConfigKey {
			top.Content = slices.Delete(top.Content, i, i+2)
			on, err := strconv.ParseBool(normalizeBool(value.Value))
			if err != nil {
				err = errors.New("must be true or false")
			} else if on && configPath == stream.Stdio {
				err = errors.New("needs a file, not standard input: name it with --config")
			}
			if err != nil {
				return false, fmt.Errorf("line %d: %s %w", key.Line, pathsFromConfigKey, err)
			}
			return on, nil
		}
	}
	return false, nil
}

// resolveFlagPath returns the path to use for flag f, which a configuration file with paths-from-config sets to path.
// Normally, path is taken as relative to the configuration file's directory.
//
// A flag with the trait WorkingDirectoryFirst differs: it uses the file beside the configuration file only if that
// exists, and path is a relative path that is missing in the working directory. Otherwise it keeps path as it is.
func resolveFlagPath(f *pflag.Flag, configPath, path string) (string, error) {
	beside, err := resolveAgainstConfig(configPath, path)
	if !Has(f, WorkingDirectoryFirst) {
		return beside, err
	}
	if _, err := os.Stat(beside); err == nil && isMissingRelative(path) {
		return beside, nil
	}
	return path, nil // even if there is no such file: --ssh-config may be the word "none"
}

// resolveAgainstConfig makes path absolute, taking it as relative to the directory of the configuration file.
//
// If the configuration file is a symbolic link, path is first looked for beside the link, and only if it is missing
// there, beside the link's target. The link's directory is preferred because of Kubernetes. It mounts files as links
// into a directory that it replaces at each update, so a path into that directory would stop working.
func resolveAgainstConfig(configPath, path string) (string, error) {
	if path == "" || filepath.IsAbs(path) {
		return path, nil
	}
	dir, _ := filepath.Split(configPath) // not filepath.Dir, which would wrongly simplify ".." after a symbolic link
	if _, err := os.Lstat(dir + path); err != nil {
		if info, err := os.Lstat(configPath); err == nil && info.Mode()&os.ModeSymlink != 0 {
			if target, err := filepath.EvalSymlinks(configPath); err == nil {
				dir, _ = filepath.Split(target)
			}
		}
	}
	if filepath.IsAbs(dir) {
		return dir + path, nil
	}
	workingDir, err := os.Getwd()
	return workingDir + string(filepath.Separator) + dir + path, err
}
