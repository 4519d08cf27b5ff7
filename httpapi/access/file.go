package access

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/internal/yamlindent"
)

// reloadEvery is how often a changed file is looked for.
const reloadEvery = 2 * time.Second

// settleTime is how long a changed file must stay the same to be used. Half of a copy can be valid, and would
// revoke the principals of the other half.
const settleTime = 100 * time.Millisecond

// hungAfter is how long reading the file may take before it counts as unreadable.
const hungAfter = 10 * time.Second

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
	p := &Policy{file: parseText(string(text))}
	yamlText := []byte(yamlindent.AsYAML11(string(text))) // what the decoder reads: "%YAML 1.2" becomes 1.1
	d := newDecoder(string(text))
	d.KnownFields(true)
	if err := d.Decode(p); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", path, yamlindent.Explain(yamlText, p.file.explain(err)))
	}
	if p.file.isEmpty() {
		return nil, fmt.Errorf("%s is empty, or has only comments: put back your cluster's file, with its node_secret. "+
			"For a new cluster, delete the file, and run 'fencepost auth add'", path)
	}
	if err := p.validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", path, yamlindent.Explain(yamlText, err))
	}
	return p, nil
}

// withoutValues removes the text that the parser quotes from the file, which may be a secret: a
// value, the name of an anchor, or what follows a field's name if the space after the colon is missing.
func withoutValues(err error) error {
	quotes := regexp.MustCompile("(?s) `.*?`( into| as)|(anchor) '.*'|(field \\w+[:=])\\S+")
	return errors.New(quotes.ReplaceAllString(err.Error(), "$1$2$3"))
}

// New is a policy without principals, for a new cluster.
func New() *Policy {
	return &Policy{NodeSecret: NewSecret(), Principals: map[string]*Principal{}}
}

// A Source is the policy of a file, as it is now. A nil Source is a cluster that is open to all.
type Source struct {
	path        string
	log         hclog.Logger
	current     atomic.Pointer[Policy]        // the policy in use
	rejected    atomic.Pointer[error]         // the result of the last reload; nil: there was none
	reloadBegan atomic.Pointer[time.Time]     // when the running reload began; nil if none is running
	replaced    atomic.Pointer[chan struct{}] // closed when the policy is

	reloading sync.Mutex    // held during a reload; guards what follows
	version   string        // of the file that is in use
	lastError string        // the last reload's error, so that it is logged only once; empty after a success
	settle    time.Duration // settleTime, once Run or Reload reloads
}

// Open reads the file. Run keeps up with its changes.
func Open(path string, log hclog.Logger) (*Source, error) {
	version := versionOf(path) // first, so that a change during Load is noticed later
	p, err := Load(path)
	if err != nil {
		return nil, err
	}
	s := &Source{path: path, log: log, version: version}
	s.use(p)
	return s, nil
}

func (s *Source) use(p *Policy) {
	p.secrets = p.secretsAfter(s.Policy())
	s.current.Store(p)
	if replaced := s.replaced.Swap(new(make(chan struct{}))); replaced != nil {
		close(*replaced)
	}
	for _, w := range p.Warnings() {
		s.log.Warn("check the permissions", "file", s.path, "why", w)
	}
}

// Policy returns the current policy: the content of the file when it was last valid.
func (s *Source) Policy() *Policy { return s.current.Load() }

// Changed is closed when the file has been reloaded. Call it before Policy, so as to miss no change.
func (s *Source) Changed() <-chan struct{} { return *s.replaced.Load() }

// Run reloads the file when it changes, until ctx ends. An invalid one is logged, and changes
// nothing.
func (s *Source) Run(ctx context.Context) {
	for ticks := time.Tick(reloadEvery); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			_ = s.Reload() // it has logged what is new
		}
	}
}

// Reload reads the file now. An error says why it is not in use, or not all of it.
func (s *Source) Reload() error {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.settle = settleTime
	if settled := s.reload(); !settled {
		return fmt.Errorf("%s changed while it was read, and is read again within %s", s.path, reloadEvery)
	}
	return s.Rejected()
}

// Rejected says why the file on disk is not in use, or not all of it; nil: it is.
func (s *Source) Rejected() error {
	if began := s.reloadBegan.Load(); began != nil && time.Since(*began) > hungAfter {
		return fmt.Errorf("reading %s has taken more than %s", s.path, hungAfter)
	}
	if err := s.rejected.Load(); err != nil && *err != nil {
		return *err
	}
	if s.Policy().keepsReplacedSecret() {
		return fmt.Errorf("%s: %s", s.path, replacedSecret)
	}
	return nil
}

func (s *Source) reload() (settled bool) {
	s.reloadBegan.Store(new(time.Now()))
	defer s.reloadBegan.Store(nil)
	version := versionOf(s.path)
	if version != "" && version == s.version && s.lastError == "" {
		return true
	}
	p, err := Load(s.path)
	if err == nil {
		<-time.After(s.settle)
		if versionOf(s.path) != version {
			return false
		}
	}
	defer s.rejected.Store(&err) // last: the warning must not clear while the old policy is in use
	if err != nil {
		if s.lastError != err.Error() {
			s.log.Error("the changed permissions are not valid, so the old ones stay", "error", err)
		}
		s.lastError = err.Error()
		return true
	}
	s.version, s.lastError = version, ""
	s.use(p)
	s.log.Info("the permissions were read anew", "principals", len(p.Principals), "digest", p.Digest())
	if p.keepsReplacedSecret() {
		s.log.Error(replacedSecret)
	}
	return true
}

// versionOf identifies the content and mode of a file; "": it can't be read. The modification time
// would miss chmod, chown and 'cp -p'.
func versionOf(path string) string {
	info, err := os.Stat(path)
	text, readErr := os.ReadFile(path)
	if err != nil || readErr != nil {
		return ""
	}
	return info.Mode().String() + Hash(string(text))
}

// shellPath quotes a path for a command that an operator copies into a shell, in any directory.
func shellPath(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
