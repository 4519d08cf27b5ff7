package main

import (
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// version is that of this release, or of the next one. CHANGELOG.md says what is in it.
const version = "0.1.0"

type buildDescription struct {
	Version  string `json:"version"`
	Commit   string `json:"commit,omitempty"`
	Modified bool   `json:"modified,omitempty"` // built from a changed tree
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func describeBuild() buildDescription {
	b := buildDescription{Version: version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

func newVersionCommand(env *environment) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of this program", Args: arguments(0),
		RunE: func(*cobra.Command, []string) error {
			b, more := describeBuild(), ""
			if b.Commit != "" {
				more = ", commit " + b.Commit
			}
			if b.Modified {
				more += ", modified"
			}
			return env.printf(b, "fencepost %s (%s, %s%s)\n", b.Version, b.Go, b.Platform, more)
		},
	}
}
