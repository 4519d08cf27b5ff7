package main

import (
	"cmp"
	"fmt"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/stream"
)

// checkPlatform refuses a command that can't be safe on this operating system, and warns about
// one that runs with less protection than on Linux.
func (e *environment) checkPlatform(cmd *cobra.Command, args []string) error {
	system, path := cmp.Or(e.system, runtime.GOOS), strings.Fields(cmd.CommandPath())[1:]
	if system == "linux" || len(path) == 0 {
		return nil
	}
	needs := map[string]string{
		"server": "lock and sync a data directory", "dev": "lock and sync a data directory", "demo": "run and pause servers",
		"recover": "lock and sync a data directory", "debug": "lock a data directory",
		"auth": "lock the file and keep it private", "init": "keep keys private", "lock": "stop the command when the lease is lost",
	}[path[0]]
	switch {
	case system == "windows" && needs != "":
		return fmt.Errorf("'%s' is not supported on Windows, where fencepost can't %s: run it on Linux", cmd.CommandPath(), needs)
	case system == "windows" && cmd.Name() == "save" && args[0] != stream.Stdio:
		e.warn("on Windows a backup gets the access rights of its folder, and a power failure just after saving can undo it")
	case path[0] == "lock":
		e.warn("on %s the command outlives a fencepost that is killed, and processes that leave its group are not stopped: write with the token", system)
	}
	return nil
}
