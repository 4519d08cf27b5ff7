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

// isCluster says whether init has set up a directory. Others may have a file of the same name.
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
	for dir := absolute("."); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		ownFolder := slices.Contains([]string{nodesFolder, adminFolder, caFolder, retiredFolder}, filepath.Base(dir))
		if ownFolder && isCluster(filepath.Dir(dir)) {
			return filepath.Dir(dir)
		}
	}
	return ""
}

// clusterOf finds the cluster whose admin folder has this configuration file. "": there is none.
func clusterOf(config string) string {
	admin := filepath.Dir(absolute(config))
	if config == "" || filepath.Base(admin) != adminFolder || !isCluster(filepath.Dir(admin)) {
		return ""
	}
	return filepath.Dir(admin)
}

// absolute makes a path that still works in another directory, since commands print it.
func absolute(path string) string {
	if slices.Contains(strings.Split(filepath.ToSlash(path), "/"), "..") { // Abs would cancel ".." against a symbolic link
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

func (d Directory) path() string {
	if d.Path != "" {
		return absolute(d.Path)
	}
	if dir := nearbyCluster(); dir != "" {
		return dir
	}
	return absolute(DefaultPath)
}

// noCluster is the error of a command that needs a cluster, and has found none.
func (d Directory) noCluster() error {
	if dir := clusterOf(d.Config); dir != "" {
		return fmt.Errorf("%s has no cluster: for the cluster of your configuration file, add --dir %s", d.path(), display.Quoted(dir))
	}
	return fmt.Errorf("%s has no cluster: name its directory with --dir, or create one with 'fencepost init NAME=ADDRESS...'", d.path())
}

// DefaultPermissions is the file that 'fencepost auth' uses without --auth-file. In the wrong
// directory, it would otherwise make a second file, which no node uses. config is --config.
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

// initCommand is a command line for the cluster in dir, which works in the working directory.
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
