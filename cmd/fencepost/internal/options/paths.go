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

// pathsKey is the one key of a configuration file that is no flag. If it is true, the file's relative
// paths start at the file. Otherwise they start at the working directory, like those of flags.
const pathsKey = "paths-from-config"

func isPath(f *pflag.Flag) bool { return Has(f, File) || Has(f, Directory) }

// ServerInputs returns the flags that are set to the path of a file that a server reads.
func ServerInputs(flags *pflag.FlagSet) (inputs []*pflag.Flag) {
	flags.Visit(func(f *pflag.Flag) {
		if Has(f, File) && !Has(f, Connection) && f.Value.String() != "" {
			inputs = append(inputs, f)
		}
	})
	return inputs
}

// takePathsKey removes pathsKey from the top of the file config, and returns its value.
func takePathsKey(top *yaml.Node, config string) (bool, error) {
	for i := 0; top.Kind == yaml.MappingNode && i+1 < len(top.Content); i += 2 {
		if key, value := top.Content[i], top.Content[i+1]; key.Value == pathsKey {
			top.Content = slices.Delete(top.Content, i, i+2)
			on, err := strconv.ParseBool(plainBool(value.Value))
			if err != nil {
				err = errors.New("must be true or false")
			} else if on && config == stream.Stdio {
				err = errors.New("needs a file, not standard input: name it with --config")
			}
			if err != nil {
				return false, fmt.Errorf("line %d: %s %w", key.Line, pathsKey, err)
			}
			return on, nil
		}
	}
	return false, nil
}

// flagFromConfig returns what a flag's path means with paths-from-config.
func flagFromConfig(f *pflag.Flag, config, path string) (string, error) {
	beside, err := fromConfig(config, path)
	if !Has(f, WorkingDirectoryFirst) {
		return beside, err
	}
	if _, err := os.Stat(beside); err == nil && missingHere(path) {
		return beside, nil
	}
	return path, nil // which may also be a word, such as ssh's "none"
}

// fromConfig makes a path absolute that is relative to the file config. If config is a symbolic
// link, a file beside the link wins: Kubernetes replaces the directory that its links point to.
func fromConfig(config, path string) (string, error) {
	if path == "" || filepath.IsAbs(path) {
		return path, nil
	}
	dir, _ := filepath.Split(config) // Dir would cancel a ".." against a link
	if _, err := os.Lstat(dir + path); err != nil {
		if info, err := os.Lstat(config); err == nil && info.Mode()&os.ModeSymlink != 0 {
			if target, err := filepath.EvalSymlinks(config); err == nil {
				dir, _ = filepath.Split(target)
			}
		}
	}
	if filepath.IsAbs(dir) {
		return dir + path, nil
	}
	working, err := os.Getwd()
	return working + string(filepath.Separator) + dir + path, err
}
