package main

import (
	"cmp"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
)

// These name the cobra annotations that notOnWindows and warnOutsideLinux set, and that checkPlatform reads.
const (
	windowsLacksKey = "windows-lacks"
	outsideLinuxKey = "outside-linux"
)

// notOnWindows marks a command and its subcommands as unsupported on Windows. ability completes the error message
// "fencepost can't …".
func notOnWindows(cmd *cobra.Command, ability string) {
	options.Annotate(cmd, windowsLacksKey, ability)
}

// warnOutsideLinux gives a command a warning to print on systems other than Linux, where it runs with less
// protection.
func warnOutsideLinux(cmd *cobra.Command, warning string) {
	options.Annotate(cmd, outsideLinuxKey, warning)
}

// operatingSystem returns runtime.GOOS, unless a test has put another system's name into e.system.
func (e *environment) operatingSystem() string { return cmp.Or(e.system, runtime.GOOS) }

// checkPlatform refuses a command that can't be safe on this operating system, and warns about
// one that runs with less protection than on Linux.
func (e *environment) checkPlatform(cmd *cobra.Command) error {
	system := e.operatingSystem()
	// Annotation also looks at the command's parents, and returns "" if none has the annotation.
	if ability := options.Annotation(cmd, windowsLacksKey); system == "windows" && ability != "" {
		return fmt.Errorf("'%s' is not supported on Windows, where fencepost can't %s: run it on Linux", cmd.CommandPath(), ability)
	}
	if warning := options.Annotation(cmd, outsideLinuxKey); system != "linux" && warning != "" {
		e.warn("on %s %s", system, warning)
	}
	return nil
}
