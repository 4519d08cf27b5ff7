package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/backupfile"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// This file defines the subcommands of 'fencepost snapshot', which save, inspect and restore backups. They have
// nothing to do with Raft snapshots. Package backupfile reads and writes the files.

// minRestoreBytesPerSecond is the slowest rate that a restore allows for. The restore's deadline is --timeout plus
// the time that the backup takes at this rate.
const minRestoreBytesPerSecond = 1 << 20

func newSnapshotCommand(env *environment) *cobra.Command {
	return newGroupCommand("snapshot", "Back up and restore", newSnapshotSaveCommand(env), newSnapshotRestoreCommand(env), newSnapshotInspectCommand(env))
}

// backups returns the reader and writer of backup files, set up with this run's streams and --timeout.
func (e *environment) backups() backupfile.Files {
	return backupfile.Files{Input: e.input(), Stdout: e.stdout, Stderr: e.stderr, Timeout: e.timeout, Warn: e.warn}
}

// backupInfo is the summary of a backup that the subcommands print.
type backupInfo struct {
	File        string `json:"file"`
	ClusterID   string `json:"cluster_id"`   // the cluster from which the backup was taken
	Index       uint64 `json:"index"`        // the log index at which it was taken
	Taken       string `json:"taken"`        // when it was taken, in RFC 3339
	Format      uint32 `json:"format"`       // the version of the file format
	Keys        uint64 `json:"keys"`         // those that have a value
	DataBytes   uint64 `json:"data_bytes"`   // the size of the keys and values, as the data quota counts it
	NewestToken uint64 `json:"newest_token"` // the greatest watermark of any key
	FileBytes   int64  `json:"file_bytes"`
}

func backupInfoOf(file string, b *fsm.Backup) backupInfo {
	return backupInfo{
		File: file, ClusterID: b.Header.ClusterId, Index: b.Header.Index, Taken: time.UnixMilli(b.Header.TakenUnixMs).UTC().Format(time.RFC3339),
		Format: b.Header.Version, Keys: b.LiveKeys, DataBytes: b.Header.DataBytes, NewestToken: b.NewestToken, FileBytes: b.Bytes,
	}
}

// print prints the summary. label follows the file's name, as in "FILE: saved".
func (i backupInfo) print(env *environment, label string) error {
	return env.printf(i, "%s: %s, complete and undamaged\ncluster %s at index %d, taken %s, format %d\n%d keys, %s of data, newest token %d\n",
		i.File, label, i.ClusterID, i.Index, i.Taken, i.Format, i.Keys, display.Bytes(i.DataBytes), i.NewestToken)
}

func newSnapshotSaveCommand(env *environment) *cobra.Command {
	var keep int
	var yes bool
	c := &cobra.Command{
		Use: "save {FILE | DIRECTORY --keep N}", Short: "Save a backup of all keys to a file", Args: arguments(1, "FILE"),
		Long: `Save a backup of all keys to a file, while the cluster goes on working.

The file appears only when the backup is complete and checked. Leases are not part of a
backup. --timeout is how long the connection may be silent, not how long the backup takes.
An existing file keeps its owner, group and mode, and symbolic links are followed.
If it is another cluster's backup, it is kept as FILE.ID, with that cluster's id.
If it is no backup, and not empty, it is kept as FILE.unreadable.

If standard input and standard error are a terminal, the command refuses a file that is no
backup, and asks before it replaces a backup of this cluster.

With - as FILE, the backup goes to standard output and the summary to standard error.
Pipes and devices are written to as they are. The exit code is 0 only for a whole backup:

  set -o pipefail; fencepost snapshot save - | gzip > backup.gz

With --keep, the backup gets a name of its own in DIRECTORY. Once it is complete, older
backups of the same cluster with such names are deleted. Other files are left alone.

At the end, the command tells the cluster that the backup is saved, for its metrics.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if env.operatingSystem() == "windows" && args[0] != stream.Stdio {
				env.warn("on Windows a backup gets the access rights of its folder, and a power failure just after saving can undo it")
			}
			// The download's context has no deadline, so only the client's own limits end its retries. Raise its
			// patience to at least --timeout. Also lift its shorter limit for the case that no node accepts a
			// connection.
			c, err := env.newClient(client.WithPatience(max(env.timeout, client.DefaultPatience)), client.WithConnectTimeout(client.Forever))
			if err != nil {
				return err
			}
			defer c.Close()
			files := env.backups()
			files.AtTerminal = stream.IsTerminal(env.stdin) && stream.IsTerminal(env.stderr)
			if !yes {
				files.ConfirmReplacing = env.confirmReplacing
			}
			return env.saveBackup(cmd.Context(), c, files, args[0], keep)
		},
	}
	options.Number(c.Flags(), &keep, "keep", 1, 100_000, "save into a directory, and keep this many backups there")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask before replacing a backup of this cluster")
	return c
}

// confirmReplacing asks whether a save may replace old, the backup at path. It asks on stderr, because stdout may be
// redirected.
func (e *environment) confirmReplacing(ctx context.Context, path string, old *fsmpb.BackupHeader) bool {
	taken := time.UnixMilli(old.TakenUnixMs).UTC().Format(time.RFC3339)
	fmt.Fprintf(e.stderr, "%s is a backup of this cluster, taken %s.\nSaving replaces it, so the keys that were deleted or changed since then can't be restored from it.\n", path, taken)
	promptEnv := *e
	promptEnv.stdout = e.stderr
	return askToConfirm(ctx, &promptEnv)
}

// saveBackup downloads a backup to the file path, and prints its summary. If keep is not 0, path is a directory
// instead: the backup gets a new file there, and only the newest keep backups remain.
func (e *environment) saveBackup(ctx context.Context, c *client.Client, files backupfile.Files, path string, keep int) (err error) {
	var backup *fsm.Backup
	if keep > 0 {
		path, backup, err = files.SaveInto(ctx, c, path) // path becomes that of the new file
	} else {
		backup, err = files.Save(ctx, c, path)
	}
	if err != nil {
		return err
	}
	files.ReportSaved(ctx, c, path, backup)
	if keep > 0 {
		// Prune deletes the older backups. If that fails, only warn. If the command failed instead, a scheduler might
		// run it again and again, and the new backups would soon replace all older ones.
		if err := backupfile.Prune(path, backup, keep); err != nil {
			e.warn("the backup is saved, but deleting older ones failed: %v", err)
		}
	}
	// If the backup itself went to stdout, print the summary on stderr.
	summaryEnv := *e
	if stream.RefersTo(path, e.stdout) {
		summaryEnv.stdout = e.stderr
	}
	return backupInfoOf(path, backup).print(&summaryEnv, "saved")
}

func newSnapshotInspectCommand(env *environment) *cobra.Command {
	c := &cobra.Command{
		Use: "inspect FILE", Short: "Check a backup file, and show what is in it", Args: arguments(1, "FILE"),
		Long: "Check a backup file, and show what is in it. With - as FILE, it reads standard input.",
		RunE: func(cmd *cobra.Command, args []string) error {
			b, err := env.backups().Check(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return backupInfoOf(args[0], b).print(env, "a backup")
		},
	}
	return options.DeclareCommand(c, options.ObviouslyLocal)
}

const restoreHelp = `Replace all keys of the running cluster with those of a backup.

This happens on all nodes in one step. Until then the old keys are served, and a restore
that is interrupted changes nothing. Afterwards:

  - All leases are over. Each name stays blocked until its last holder's time is up.
  - Old tokens are refused, and new tokens are greater than any old one. So databases and
    other systems that check tokens accept the new ones.

If such a system has seen a greater token than this cluster ever issued, give that token
with --above. The restore also needs --above if an index is more than a day ahead of the clock.

The command shows what it is going to do and asks for confirmation.

With - as FILE, it reads standard input and needs --yes. A stream is checked to its end
before anything is sent, which takes room for one copy of it in TMPDIR. If no file can be
made there, the copy is kept in memory, up to 4 GiB:

  gunzip < backup.gz | fencepost snapshot restore - --yes`

func newSnapshotRestoreCommand(env *environment) *cobra.Command {
	var opts client.RestoreOptions
	var yes bool
	c := &cobra.Command{
		Use: "restore FILE", Short: "Replace all keys of the running cluster with those of a backup", Args: arguments(1, "FILE"),
		Long: restoreHelp,
		RunE: func(cmd *cobra.Command, args []string) error {
			if env.output == outputJSON && !yes {
				return exit.UsageError(errors.New("-o json can't ask for confirmation: add --yes"))
			}
			// The answer would come from stdin, which is not possible if the backup or --config is read from there.
			if !yes && (stream.RefersTo(args[0], env.stdin) || env.configPath == stream.Stdio) {
				return exit.UsageError(errors.New("standard input is in use, so the command can't ask for confirmation: add --yes"))
			}
			backup, err := env.backups().Open(cmd.Context(), args[0]) // also checks the whole file, before anything is sent
			if err != nil {
				return err
			}
			defer backup.Close()
			if !yes && !restoreConfirmed(cmd.Context(), env, backupInfoOf(args[0], backup.Backup)) {
				return errors.New("not restored, and nothing was changed: the answer was not yes")
			}
			// The nodes may still be starting, so keep trying to connect until the context's deadline.
			env.connectTimeout = client.Forever
			uploadTime := time.Duration(1+backup.Bytes/minRestoreBytesPerSecond) * time.Second
			c, ctx, done, err := env.connect(cmd.Context(), uploadTime)
			if err != nil {
				return err
			}
			defer done()
			restored, err := backup.Restore(ctx, c, opts, env.stderr)
			if err != nil {
				return err
			}
			return env.printf(restored, "restored %d keys of cluster %s at index %d, taken %s\ntokens up to %d are refused from now on, and new ones are greater\n"+
				"leases from before block their names until their time is up: see 'fencepost unblock --help'\n",
				restored.Keys, restored.ClusterID, restored.BackupIndex, restored.Taken, restored.Index)
		},
	}
	f := c.Flags()
	f.BoolVar(&yes, "yes", false, "do not ask")
	f.BoolVar(&opts.Force, "force", false, "restore it even if it is another cluster's backup")
	options.Number(f, &opts.Above, "above", 0, wire.MaxNumber, "make all new tokens greater than this: the greatest that a system outside has seen")
	// A restore raises the log's index above all earlier tokens, so that new ones are greater. That is the jump.
	f.BoolVar(&opts.ConfirmJump, "confirm-jump", false, "allow a jump that uses up more than half of all tokens, because of --above or the leader's clock")
	f.StringVar(&env.idempotencyKey, exit.IdempotencyKeyFlag, "", "repeats an earlier restore safely, to learn its outcome")
	return c
}

// restoreConfirmed describes what the restore will do, and reports whether the user has confirmed it.
func restoreConfirmed(ctx context.Context, env *environment, i backupInfo) bool {
	fmt.Fprintf(env.stdout, "%s has %d keys of cluster %s at index %d, taken %s.\nThey replace all keys of the cluster at %s.\nAll its leases end, and old tokens are refused.\n"+
		"Runs of once-per jobs since the backup are forgotten, so those jobs can run again.\n",
		i.File, i.Keys, i.ClusterID, i.Index, i.Taken, strings.Join(env.endpoints, ", "))
	return askToConfirm(ctx, env)
}
