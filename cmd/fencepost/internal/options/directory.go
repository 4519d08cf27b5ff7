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

// A relative path means something else in each directory. The functions here tell a user who runs
// a command in the wrong one.

// missingHere says whether a path is relative, and leads to nothing.
func missingHere(path string) bool {
	if path == "" || path == stream.Stdio || filepath.IsAbs(path) {
		return false
	}
	_, err := os.Stat(path)
	return err != nil
}

func workingDirectory() string {
	dir, err := os.Getwd()
	if err != nil {
		return "which no longer exists"
	}
	return dir
}

// DirectoryAdvice explains an error of a command that names a relative path which does not exist; "": it names none.
func DirectoryAdvice(cmd *cobra.Command, err error) string {
	var paths []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if isPath(f) || f.Name == "config" {
			paths = append(paths, f.Value.String())
		}
	})
	if cmd.HasParent() && cmd.Parent().Name() == "snapshot" && (cmd.Name() != "save" || cmd.Flags().Changed("keep")) {
		paths = append(paths, cmd.Flags().Args()...)
	}
	for _, path := range paths {
		if missingHere(path) && strings.Contains(err.Error(), path) {
			// It does not repeat the path, which may be a token that was given to the wrong flag.
			return "That path starts in the working directory, " + workingDirectory() + ". Change to the right directory, or give the whole path."
		}
	}
	return ""
}

// besideConfig warns about a path in the file config that is missing here, but exists beside that file.
func (r *flagReview) besideConfig(config, source, path string) {
	if config == stream.Stdio || !missingHere(path) {
		return
	}
	beside := filepath.Join(filepath.Dir(config), path)
	if _, err := os.Stat(beside); err == nil {
		r.warnings = append(r.warnings, fmt.Sprintf("%s starts at the working directory, %s. If you mean %s, put '%s: true' at the top of the file", source, workingDirectory(), beside, pathsKey))
	}
}

// newDataHere warns before a node starts without data only because it was started in another directory than before.
func (r *flagReview) newDataHere() {
	dir := r.text("data-dir")
	r.note("data-dir", missingHere(dir), "%s does not exist in the working directory, %s, so the node starts without data. If it has run before, stop it and give the whole path", dir, workingDirectory())
}
