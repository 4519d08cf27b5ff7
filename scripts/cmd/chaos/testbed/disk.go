//go:build linux

package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Attacks on disks give each node an ext4 of its own, in a file. It is mounted in our
// mount namespace and nowhere else, and its loop device goes with the mount.

const (
	diskBytes    = 1 << 30 // of a sparse file
	unmountBound = 10 * time.Second
	canaryBytes  = 4096
	goingDown    = 0x8004587d // FS_IOC_GOINGDOWN, of a pointer to what follows
	withoutLog   = 2          // what has not been flushed is lost, as by a cut of power

)

// A Disk is a file system with the data directory of one node.
type Disk struct {
	Node   *Node
	image  string
	canary string // a file that shows whether what was not synced is lost
	synced []byte // what the canary has
	cuts   int
}

// A DiskSet is one for each node.
type DiskSet map[*Node]*Disk

// Need finds a tool that we run, or says what to install.
func Need(tool, pkg string) error {
	if _, err := exec.LookPath(tool); err != nil {
		return fmt.Errorf("%w: install %s", err, pkg)
	}
	return nil
}

// LayDisks makes a disk for each of the nodes, which have not been started. undo is
// to be called whatever happens.
func LayDisks(ctx context.Context, c *Cluster) (disks DiskSet, undo func() error, err error) {
	disks = make(DiskSet)
	undo = func() error {
		var errs []error
		for _, d := range disks {
			errs = append(errs, d.unmount())
		}
		return errors.Join(errs...)
	}
	if err := errors.Join(Need("mkfs.ext4", "e2fsprogs"), Need("mount", "util-linux")); err != nil {
		return disks, undo, err
	}
	for _, n := range c.Nodes {
		d := &Disk{Node: n, image: filepath.Join(c.Dir, n.Name+".ext4"), canary: filepath.Join(n.Dir, "canary")}
		if err := d.make(ctx); err != nil {
			return disks, undo, fmt.Errorf("a disk for %s: %w", n.Name, err)
		}
		disks[n] = d
	}
	return disks, undo, nil
}

func (d *Disk) make(ctx context.Context) error {
	f, err := os.OpenFile(d.image, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(diskBytes), f.Close(), os.Mkdir(d.Node.Dir, 0o700)); err != nil {
		return err
	}
	if err := RunCommand(ctx, "mkfs.ext4", "-q", "-F", "-m", "0", "-N", "1024", "-E", "lazy_itable_init=0,lazy_journal_init=0", d.image); err != nil {
		return err
	}
	if err := d.mount(ctx); err != nil {
		return err
	}
	if err := errors.Join(os.Chmod(d.Node.Dir, 0o700), os.Chown(d.Node.Dir, d.Node.UID, d.Node.UID)); err != nil {
		return errors.Join(err, d.unmount())
	}
	return d.arm()
}

// RunCommand runs a command to its end.
func RunCommand(ctx context.Context, name string, args ...string) error {
	if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, bytes.TrimSpace(out))
	}
	return nil
}

// mount replays the file system's own journal where a cut made that necessary.
func (d *Disk) mount(ctx context.Context) error {
	return RunCommand(ctx, "mount", "-t", "ext4", "-o", "loop", d.image, d.Node.Dir)
}

// unmount waits until nothing holds it any more. It may be called again.
func (d *Disk) unmount() error {
	for end := time.Now().Add(unmountBound); ; time.Sleep(20 * time.Millisecond) {
		err := syscall.Unmount(d.Node.Dir, 0)
		switch {
		case err == nil, errors.Is(err, syscall.EINVAL): // it is not mounted
			return nil
		case !errors.Is(err, syscall.EBUSY) || time.Now().After(end):
			return fmt.Errorf("unmount %s: %w", d.Node.Dir, err)
		}
	}
}

// arm writes the canary, and waits until it is on the disk.
func (d *Disk) arm() error {
	d.cuts++
	d.synced = bytes.Repeat(fmt.Appendf(nil, "synced before cut %6d\n", d.cuts), 200)[:canaryBytes]
	f, err := os.OpenFile(d.canary, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(d.synced, 0)
	return errors.Join(err, f.Sync(), f.Close())
}

// Cut is what a power failure does to the disk: what was synced is there, of the
// rest nothing. From now on all that touches it fails.
func (d *Disk) Cut() error {
	f, err := os.OpenFile(d.canary, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteAt(bytes.Repeat([]byte("lost\n"), 1000)[:canaryBytes], 0); err != nil {
		return err
	}
	return ShutDown(f)
}

// ShutDown shuts the file system down that a file is in.
func ShutDown(f *os.File) error {
	if err := unix.IoctlSetPointerInt(int(f.Fd()), goingDown, withoutLog); err != nil {
		return fmt.Errorf("shut %s down: %w", f.Name(), err)
	}
	return nil
}

// Back mounts the disk again after a cut, when the node has ended. ErrMissed: the
// canary did not lose what it should have.
func (d *Disk) Back(ctx context.Context) error {
	if err := d.unmount(); err != nil {
		return err
	}
	if err := d.mount(ctx); err != nil {
		return err
	}
	got, err := os.ReadFile(d.canary)
	if err != nil {
		return err
	}
	if !bytes.Equal(got, d.synced) {
		return fmt.Errorf("%w: the file that shows it has %.25q on %s", ErrMissed, got, d.Node.Name)
	}
	return d.arm()
}

const (
	// DiskBound is the default of --disk-bound.
	DiskBound = 5 * time.Second
	// WatchdogBound is when a node ends itself at the latest whose write hangs: its
	// --disk-bound of 5 s and the looks at it, and as much again for a machine that
	// has other things to do.
	WatchdogBound = 15 * time.Second
	// TakeoverBound adds an election.
	TakeoverBound = WatchdogBound + 10*time.Second
)
