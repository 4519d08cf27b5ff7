package access

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.yaml.in/yaml/v3"
)

// reloadEvery is how often a changed file is looked for.
const reloadEvery = 2 * time.Second

// Load reads a policy file. All that is wrong with it is in the error.
func Load(path string) (*Policy, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the permissions: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Mode().Perm()&0o027 != 0 { // Kubernetes lets the group read its secrets
		return nil, fmt.Errorf("%s has secrets, but other users can read or change it. Run: chmod 600 %s", path, shellPath(path))
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return nil, fmt.Errorf("read the permissions: %w", err)
	}
	p := &Policy{}
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(p); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := p.validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return p, nil
}

// New is a policy without principals, for a new cluster.
func New() *Policy {
	return &Policy{NodeSecret: rand.Text() + rand.Text(), Principals: map[string]*Principal{}}
}

// A Source is the policy of a file, as it is now. A nil Source is a cluster that is open to all.
type Source struct {
	path    string
	log     hclog.Logger
	now     atomic.Pointer[Policy]
	changed time.Time // of the file that is in use
	told    string    // the last error
}

// Open reads the file. Run keeps up with its changes.
func Open(path string, log hclog.Logger) (*Source, error) {
	p, err := Load(path)
	if err != nil {
		return nil, err
	}
	s := &Source{path: path, log: log, changed: changeOf(path)}
	s.now.Store(p)
	return s, nil
}

// Policy is what the file said when it was last valid.
func (s *Source) Policy() *Policy { return s.now.Load() }

// Run reloads the file when it changes, until ctx ends. An invalid one is logged, and changes
// nothing.
func (s *Source) Run(ctx context.Context) {
	t := time.NewTicker(reloadEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		s.reload()
	}
}

func (s *Source) reload() {
	changed := changeOf(s.path)
	if changed.Equal(s.changed) {
		return
	}
	p, err := Load(s.path)
	if err != nil {
		if s.told != err.Error() {
			s.log.Error("the changed permissions are not valid, so the old ones stay", "error", err)
		}
		s.told = err.Error()
		return // and try again: what was wrong may be the file's mode
	}
	s.changed, s.told = changed, ""
	s.now.Store(p)
	s.log.Info("the permissions were read anew", "principals", len(p.Principals))
}

// changeOf is when a file was changed; zero if that is not known.
func changeOf(path string) time.Time {
	info, err := os.Stat(path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
