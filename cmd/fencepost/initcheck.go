package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/push"
	"fencepost/cmd/fencepost/internal/server"
)

// Before 'fencepost init push' installs a node's folder of configuration files and certificates, it checks that the
// node could start with that folder. The check is in package main because it needs the subcommands' flag definitions.

// checkFolder returns an error if a node could not start with its folder, of which dir is a local copy. It reads the
// node's settings, fencepost.yaml, as 'server' would. If the folder has backup.yaml, the settings for backups, it
// reads that as 'snapshot save' would.
//
// The settings name other files, such as certificates. locate takes such a file's name on the node's machine, and
// returns the path of a local copy. It never fetches a file that is marked as private from the machine.
func checkFolder(dir string, locate push.Locate) error {
	_, err := commandFromFile(new(environment), filepath.Join(dir, "backup.yaml"), "snapshot", "save")
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("backup.yaml: %w", err)
	}
	if err := checkServerFile(dir, locate); err != nil {
		return fmt.Errorf("fencepost.yaml: %w", err)
	}
	return nil
}

// checkServerFile returns an error if 'fencepost server' would refuse the settings in dir's fencepost.yaml.
func checkServerFile(dir string, locate push.Locate) error {
	env := new(environment)
	cmd, err := commandFromFile(env, filepath.Join(dir, "fencepost.yaml"), "server")
	if err != nil {
		return err
	}
	// Point each flag that names an input file at the local copy of that file.
	for _, f := range options.ServerInputs(cmd.Flags()) {
		if !filepath.IsAbs(f.Value.String()) {
			return fmt.Errorf("%s depends on the node's working directory: put 'paths-from-config: true' at the top", f.Name)
		}
		mayHoldPrivateKey := options.Has(f, options.PrivateKey)
		// A file inside the folder is passed by its name within the folder, and any other by its absolute path.
		local, err := locate(strings.TrimPrefix(f.Value.String(), dir+string(filepath.Separator)), mayHoldPrivateKey)
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
		if err := f.Value.Set(local); err != nil {
			return err
		}
	}
	config, err := env.serverConfig(cmd.Flags())
	if err != nil {
		return err
	}
	// If the API has a certificate but no CA file, the node trusts its system's CAs, which may differ from this
	// machine's. Name a file that does not exist, so that this machine's CAs are not used: server.Check tolerates a
	// missing file.
	if config.HTTPTLS.Cert != "" && config.HTTPTLS.CA == "" {
		config.HTTPTLS.CA = filepath.Join(dir, ".absent")
	}
	config.Node.DataDir = dir // a placeholder: on the node's machine, the systemd unit sets --data-dir
	return server.Check(config)
}

// commandFromFile builds the subcommand with the given path, such as "snapshot", "save", and sets its flags from a
// configuration file.
func commandFromFile(env *environment, file string, path ...string) (*cobra.Command, error) {
	cmd, _, err := newRootCommand(env).Find(path)
	if err != nil {
		return nil, err
	}
	if err := options.FillFromFile(cmd, file); err != nil {
		return nil, err
	}
	return cmd, env.checkOutput(cmd)
}
