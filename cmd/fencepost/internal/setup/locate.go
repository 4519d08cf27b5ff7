package setup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
)

// This file finds the cluster directory that the user means, if they have not named one with --dir.

// isCluster reports whether dir is a cluster directory. Other programs may also have a file named cluster.yaml
// (stateFile), so it checks that the file has our field issuing_ca.
func isCluster(dir string) bool {
	text, _ := os.ReadFile(filepath.Join(dir, stateFile))
	return bytes.Contains(text, []byte("\nissuing_ca:"))
}

// nearbyCluster returns the cluster directory for a subcommand without --dir, or "" if there is none. It tries the
// working directory, and then DefaultPath. If the working directory is inside one of a cluster directory's standard
// subfolders, such as nodes/, it returns that cluster directory.
func nearbyCluster() string {
	for _, dir := range []string{".", DefaultPath} {
		if isCluster(dir) {
			return absolute(dir)
		}
	}
	// Walk up from the working directory to the root.
	for dir := absolute("."); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		ownFolder := slices.Contains([]string{nodesFolder, adminFolder, caFolder, retiredFolder}, filepath.Base(dir))
		if ownFolder && isCluster(filepath.Dir(dir)) {
			return filepath.Dir(dir)
		}
	}
	return ""
}

// clusterOf returns the cluster directory whose admin folder contains the file config, or "" if there is none.
func clusterOf(config string) string {
	admin := filepath.Dir(absolute(config))
	if config == "" || filepath.Base(admin) != adminFolder || !isCluster(filepath.Dir(admin)) {
		return ""
	}
	return filepath.Dir(admin)
}

// absolute returns an absolute form of path. Subcommands print paths, and those should work from any directory.
func absolute(path string) string {
	// filepath.Abs would simplify "link/.." to ".", which is wrong if link is a symbolic link.
	// So if path has a ".." element, prefix the working directory without simplifying, and resolve the links.
	if slices.Contains(strings.Split(filepath.ToSlash(path), "/"), "..") {
		if working, err := os.Getwd(); err == nil && !filepath.IsAbs(path) {
			path = working + string(filepath.Separator) + path
		}
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			return resolved
		}
		return path
	}
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// path returns the absolute path of the cluster directory, which may not exist yet. d.Path is the value of --dir.
func (d Directory) path() string {
	if d.Path != "" {
		return absolute(d.Path)
	}
	if dir := nearbyCluster(); dir != "" {
		return dir
	}
	return absolute(DefaultPath)
}

// noCluster returns the error for a subcommand that needs an existing cluster directory, and has found none.
func (d Directory) noCluster() error {
	if dir := clusterOf(d.Config); dir != "" { // d.Config is the path of the user's configuration file
		return fmt.Errorf("%s has no cluster: for the cluster of your configuration file, add --dir %s", d.path(), display.Quoted(dir))
	}
	return fmt.Errorf("%s has no cluster: name its directory with --dir, or create one with 'fencepost init NAME=ADDRESS...'", d.path())
}

// DefaultPermissions returns the permissions file that 'fencepost auth' uses without --auth-file. config is the value
// of --config. The first of these cases applies:
//   - The working directory has an auth.yaml: that file.
//   - There is a nearby cluster directory: its auth.yaml.
//   - config belongs to a cluster directory elsewhere: an error that names that directory's file.
//   - Otherwise: a new auth.yaml in the working directory.
//
// The second and third cases keep a user in the wrong directory from creating a second file, which no node uses.
func DefaultPermissions(config string) (string, error) {
	if _, err := os.Lstat(permissionsFile); err == nil {
		return permissionsFile, nil
	}
	if dir := nearbyCluster(); dir != "" {
		return filepath.Join(dir, permissionsFile), nil
	}
	if dir := clusterOf(config); dir != "" {
		return "", fmt.Errorf("there is no %s here: for the cluster of your configuration file, add --auth-file %s; for a new file, add --auth-file %[1]s",
			permissionsFile, display.Quoted(filepath.Join(dir, permissionsFile)))
	}
	return permissionsFile, nil
}

// initCommand returns a 'fencepost init' command line to suggest to the user. It adds --dir unless the subcommand
// would find dir from the working directory anyway.
func initCommand(dir, args string) string {
	command := strings.TrimSpace("fencepost init " + args)
	if dir == nearbyCluster() {
		return command
	}
	return command + " --dir " + display.Quoted(dir)
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
