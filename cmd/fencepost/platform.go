package main

import (
	"cmp"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
)

const (
	windowsLacksKey = "windows-lacks"
	outsideLinuxKey = "outside-linux"
)

// notOnWindows declares that a command and its subcommands need an ability that Windows lacks.
func notOnWindows(cmd *cobra.Command, ability string) {
	options.Annotate(cmd, windowsLacksKey, ability)
}

// warnOutsideLinux declares that a command runs with less protection on other systems.
func warnOutsideLinux(cmd *cobra.Command, warning string) {
	options.Annotate(cmd, outsideLinuxKey, warning)
}

func (e *environment) operatingSystem() string { return cmp.Or(e.system, runtime.GOOS) }

// checkPlatform refuses a command that can't be safe on this operating system, and warns about
// one that runs with less protection than on Linux.
func (e *environment) checkPlatform(cmd *cobra.Command) error {
	system := e.operatingSystem()
	if ability := options.Annotation(cmd, windowsLacksKey); system == "windows" && ability != "" {
		return fmt.Errorf("'%s' is not supported on Windows, where fencepost can't %s: run it on Linux", cmd.CommandPath(), ability)
	}
	if warning := options.Annotation(cmd, outsideLinuxKey); system != "linux" && warning != "" {
		e.warn("on %s %s", system, warning)
	}
	return nil
}
