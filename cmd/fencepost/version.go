package main

import (
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
)

// version is the number of this release. Between releases, it is the number of the next release, followed by "-dev".
const version = "0.14.0"

// sourceCommit is the commit that 'make build' passes to the linker. It ends in modifiedSuffix
// if the working tree had changes.
var sourceCommit string

const (
	modifiedSuffix    = ".modified"
	shortCommitLength = 7
)

// buildDescription is what 'fencepost version' prints.
type buildDescription struct {
	Version  string `json:"version"`
	Commit   string `json:"commit,omitempty"`
	Modified bool   `json:"modified,omitempty"` // the working tree had uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func describeBuild() buildDescription {
	commit, modified := strings.CutSuffix(sourceCommit, modifiedSuffix)
	if commit == "" {
		commit, modified = commitFromBuildInfo()
	}
	return buildDescription{
		Version: fullVersion(version, commit, modified), Commit: commit, Modified: modified,
		Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
}

// commitFromBuildInfo returns the commit that a plain 'go build' in a Git clone records in the binary, or "".
func commitFromBuildInfo() (commit string, modified bool) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "", false
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value
		case "vcs.modified":
			modified = s.Value == "true"
		}
	}
	return commit, modified
}

// fullVersion appends the commit to a "-dev" version, because many builds share such a version. It returns the
// version of a release unchanged.
func fullVersion(version, commit string, modified bool) string {
	if commit == "" || !strings.HasSuffix(version, "-dev") {
		return version
	}
	version += "+" + commit[:min(len(commit), shortCommitLength)]
	if modified {
		version += modifiedSuffix
	}
	return version
}

func newVersionCommand(env *environment) *cobra.Command {
	c := &cobra.Command{
		Use: "version", Short: "Print the version of this program", Args: arguments(0),
		RunE: func(*cobra.Command, []string) error {
			build, details := describeBuild(), ""
			if build.Commit != "" {
				details = ", commit " + build.Commit
			}
			if build.Modified {
				details += ", modified"
			}
			return env.printf(build, "fencepost %s (%s, %s%s)\n", build.Version, build.Go, build.Platform, details)
		},
	}
	return options.DeclareCommand(c, options.ObviouslyLocal)
}
