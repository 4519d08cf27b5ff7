package installed

import (
	"context"
	"os/exec"
	"regexp"
	"time"
)

// systemctlTimeout keeps a systemd that hangs from blocking a start.
const systemctlTimeout = 10 * time.Second

// A unit is how systemd runs this machine's node.
type unit struct {
	config  string
	dataDir string // "": the unit leaves that to its configuration file
	user    string
	enabled bool
}

// readUnit asks systemd, because a drop-in may have changed the paths. Without an answer, as in
// a rescue system, it returns those of deploy/fencepost.service.
func readUnit(ctx context.Context) unit {
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "systemctl", "show", "-p", "ExecStart,Environment,User,UnitFileState", "fencepost.service").Output()
	after := func(prefixes ...string) string {
		for _, prefix := range prefixes {
			if match := regexp.MustCompile(prefix + `(\S+)`).FindSubmatch(out); match != nil {
				return string(match[1])
			}
		}
		return ""
	}
	config := after("--config[= ]", "FENCEPOST_CONFIG=")
	if config == "" {
		return unit{config: "/etc/fencepost/fencepost.yaml", dataDir: "/var/lib/fencepost", user: "fencepost"}
	}
	return unit{
		config:  config,
		dataDir: after("--data-dir[= ]", "FENCEPOST_DATA_DIR="),
		user:    after("(?m)^User="),
		enabled: after("UnitFileState=") == "enabled",
	}
}
