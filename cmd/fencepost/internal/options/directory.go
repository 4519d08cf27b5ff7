package options

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/stream"
)

// A relative path depends on the working directory. This file has the advice and the warnings for a user who runs a
// command in the wrong directory.

// isMissingRelative reports whether path is a relative path that can't be found from the working directory.
func isMissingRelative(path string) bool {
	if path == "" || path == stream.Stdio || filepath.IsAbs(path) {
		return false
	}
	_, err := os.Stat(path)
	return err != nil
}

// workingDirectory returns the working directory's path, for a message that says "the working directory, PATH". If
// there is no path, it returns words that fit into the same place.
func workingDirectory() string {
	dir, err := os.Getwd()
	if err != nil {
		return "which no longer exists"
	}
	return dir
}

// DirectoryAdvice returns advice if err mentions a relative path that cmd was given and that does not exist.
// Otherwise it returns "".
func DirectoryAdvice(cmd *cobra.Command, err error) string {
	var paths []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if isPath(f) || f.Name == "config" {
			paths = append(paths, f.Value.String())
		}
	})
	argumentIsPath := cmd.HasParent() && cmd.Parent().Name() == "snapshot"
	createsFile := cmd.Name() == "save" && !cmd.Flags().Changed("keep") // so the path need not exist
	if argumentIsPath && !createsFile {
		paths = append(paths, cmd.Flags().Args()...)
	}
	for _, path := range paths {
		if isMissingRelative(path) && strings.Contains(err.Error(), path) {
			// Don't repeat the path: it may be an auth token that was given to the wrong flag.
			return "That path starts in the working directory, " + workingDirectory() + ". Change to the right directory, or give the whole path."
		}
	}
	return ""
}

// warnIfBesideConfig warns if a relative path in the configuration file does not exist in the working directory, but
// does exist in that file's directory. source describes the line that has the path.
func (r *flagReview) warnIfBesideConfig(configPath, source, path string) {
	if configPath == stream.Stdio || !isMissingRelative(path) {
		return
	}
	beside := filepath.Join(filepath.Dir(configPath), path)
	if _, err := os.Stat(beside); err == nil {
		r.warnings = append(r.warnings, fmt.Sprintf("%s starts at the working directory, %s. If you mean %s, put '%s: true' at the top of the file", source, workingDirectory(), beside, pathsFromConfigKey))
	}
}

// warnIfDataDirMissing warns if --data-dir is relative and does not exist. The node would start without its data,
// perhaps only because it was started in a different directory than before.
func (r *flagReview) warnIfDataDirMissing() {
	dir := r.text("data-dir")
	r.warnIf("data-dir", isMissingRelative(dir), "%s does not exist in the working directory, %s, so the node starts without data. If it has run before, stop it and give the whole path", dir, workingDirectory())
}
