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

// checkFolder reads a copy of a node's folder as the server and the backup would. It is a push.Check.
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

func checkServerFile(dir string, locate push.Locate) error {
	env := new(environment)
	cmd, err := commandFromFile(env, filepath.Join(dir, "fencepost.yaml"), "server")
	if err != nil {
		return err
	}
	for _, f := range options.ServerInputs(cmd.Flags()) {
		if !filepath.IsAbs(f.Value.String()) {
			return fmt.Errorf("%s depends on the node's working directory: put 'paths-from-config: true' at the top", f.Name)
		}
		private := options.Has(f, options.PrivateKey)
		local, err := locate(strings.TrimPrefix(f.Value.String(), dir+string(filepath.Separator)), private)
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
		if err := f.Value.Set(local); err != nil {
			return err
		}
	}
	s, err := env.serverConfig(cmd.Flags())
	if err != nil {
		return err
	}
	if s.HTTPTLS.Cert != "" && s.HTTPTLS.CA == "" {
		s.HTTPTLS.CA = filepath.Join(dir, ".absent") // the node's system has other CAs than this one
	}
	s.Node.DataDir = dir // the systemd unit sets it
	return server.Check(s)
}

// commandFromFile returns a new command whose flags are set from a file.
func commandFromFile(env *environment, file string, words ...string) (*cobra.Command, error) {
	cmd, _, err := newRootCommand(env).Find(words)
	if err != nil {
		return nil, err
	}
	if err := options.FillFromFile(cmd, file); err != nil {
		return nil, err
	}
	return cmd, env.checkOutput(cmd)
}
