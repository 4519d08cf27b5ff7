package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// installScript is relative to the repository's top directory.
const installScript = "scripts/peers/install.sh"

// An installer remembers the command of each server or language that it has installed.
type installer map[string][]string

func (i installer) command(ctx context.Context, name string) ([]string, error) {
	if command, ok := i[name]; ok {
		return command, nil
	}
	cmd := exec.CommandContext(ctx, installScript, name)
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", installScript, name, err)
	}
	i[name] = strings.Split(strings.TrimSpace(string(output)), "\n")
	return i[name], nil
}
