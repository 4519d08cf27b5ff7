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

// reloadEvery is how often Run checks the file for changes.
const reloadEvery = 2 * time.Second

// settleTime is how long a changed file must stay unchanged before it is used. A half-written file can be valid, and
// would revoke the principals in its missing half.
const settleTime = 100 * time.Millisecond

// hungAfter is how long reading the file may take before it counts as unreadable.
const hungAfter = 10 * time.Second

// Load reads and validates a permissions file. Its error lists all the invalid fields that it has found.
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
	// Refuse a file that its group can write (0o020), or that other users can access at all (0o007). The group may
	// read it, as Kubernetes allows for its secrets.
	if info.Mode().Perm()&0o027 != 0 {
		return nil, fmt.Errorf("%s has secrets, but other users can read or change it. Run: chmod 600 %s", path, shellPath(path))
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return nil, fmt.Errorf("read the permissions: %w", err)
	}
	// p.file keeps the text and its syntax tree, for errors with line numbers. Below, p.file.explain rewords the
	// decoder's error to name the invalid fields. yamlindent.Explain improves an error whose likely cause is a wrong
	// indent or an invisible character.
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

// withoutValues returns a YAML error without the text that it quotes from the file, which may be a secret.
func withoutValues(err error) error {
	// The pattern matches three kinds of quotation, and keeps only the words in its groups:
	//
	//	a value:                                    `abc` into, or `abc` as
	//	the name of an anchor:                      anchor 'abc'
	//	a value without a space after the colon:    field node_secret:abc
	quotes := regexp.MustCompile("(?s) `.*?`( into| as)|(anchor) '.*'|(field \\w+[:=])\\S+")
	return errors.New(quotes.ReplaceAllString(err.Error(), "$1$2$3"))
}

// New returns a policy for a new cluster, with a random node secret and no principals.
func New() *Policy {
	return &Policy{NodeSecret: NewSecret(), Principals: map[string]*Principal{}}
}

// A Source provides the current policy of a permissions file, and reloads it when the file changes. A cluster without
// permissions, which is open to all, has a nil *Source.
type Source struct {
	path        string
	log         hclog.Logger
	current     atomic.Pointer[Policy]        // the policy in use
	rejected    atomic.Pointer[error]         // the last reload's result (a nil error if it succeeded), if there was one
	reloadBegan atomic.Pointer[time.Time]     // when the running reload began; nil if none is running
	replaced    atomic.Pointer[chan struct{}] // closed, and replaced by a new channel, when the policy changes

	reloading   sync.Mutex    // held during a reload; guards the fields below
	fingerprint string        // of the file whose policy is in use
	lastError   string        // the last reload's error, so that it is logged only once; empty after a success
	settle      time.Duration // how long reload waits for further changes; 0 until Reload sets it to settleTime
}

// Open loads a permissions file. Call Run to follow its changes.
func Open(path string, log hclog.Logger) (*Source, error) {
	fingerprint := fingerprintOf(path) // first, so that a change during Load is noticed later
	p, err := Load(path)
	if err != nil {
		return nil, err
	}
	s := &Source{path: path, log: log, fingerprint: fingerprint}
	s.use(p)
	return s, nil
}

// use makes p the current policy, notifies those who wait on Changed, and logs p's warnings.
func (s *Source) use(p *Policy) {
	// Choose the node secrets to accept. If p has replaced the secret without a rotation, they include the earlier
	// ones, so that this node can still talk to the nodes that don't have the new file yet.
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

// Changed returns a channel that is closed when the policy is next replaced. Call it before Policy, to miss no
// change.
func (s *Source) Changed() <-chan struct{} { return *s.replaced.Load() }

// Run reloads the file whenever it changes, until ctx is done. If the file is invalid, Run logs that, and the
// previous policy stays in use.
func (s *Source) Run(ctx context.Context) {
	for ticks := time.Tick(reloadEvery); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			_ = s.Reload() // reload logs each new error itself
		}
	}
}

// Reload loads the file now, if it has changed. It returns nil if all of the file is in use afterwards, and otherwise
// the reason why not.
func (s *Source) Reload() error {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.settle = settleTime
	if settled := s.reload(); !settled {
		return fmt.Errorf("%s changed while it was read, and is read again within %s", s.path, reloadEvery)
	}
	return s.Rejected()
}

// Rejected returns why the file on disk, or a part of it, is not in use. It returns nil if all of it is.
func (s *Source) Rejected() error {
	if began := s.reloadBegan.Load(); began != nil && time.Since(*began) > hungAfter {
		return fmt.Errorf("reading %s has taken more than %s", s.path, hungAfter)
	}
	if err := s.rejected.Load(); err != nil && *err != nil {
		return *err
	}
	// The node secret was replaced without a rotation, so the node still accepts one that is no longer in the file.
	if s.Policy().keepsReplacedSecret() {
		return fmt.Errorf("%s: %s", s.path, replacedSecretMessage)
	}
	return nil
}

// reload loads the file if it has changed, or if the last reload failed. It returns false, and changes nothing, if
// the file changed again during the settle time. The caller holds s.reloading.
func (s *Source) reload() (settled bool) {
	s.reloadBegan.Store(new(time.Now()))
	defer s.reloadBegan.Store(nil)
	fingerprint := fingerprintOf(s.path)
	if fingerprint != "" && fingerprint == s.fingerprint && s.lastError == "" {
		return true
	}
	p, err := Load(s.path)
	if err == nil {
		<-time.After(s.settle)
		if fingerprintOf(s.path) != fingerprint {
			return false
		}
	}
	// Publish the result only on return. Otherwise Rejected could report success while the old policy is still in use.
	defer s.rejected.Store(&err)
	if err != nil {
		if s.lastError != err.Error() {
			s.log.Error("the changed permissions are not valid, so the old ones stay", "error", err)
		}
		s.lastError = err.Error()
		return true
	}
	s.fingerprint, s.lastError = fingerprint, ""
	s.use(p)
	s.log.Info("the permissions were read anew", "principals", len(p.Principals), "digest", p.Digest())
	if p.keepsReplacedSecret() {
		s.log.Error(replacedSecretMessage)
	}
	return true
}

// fingerprintOf returns a fingerprint of a file's content and mode, or "" if the file can't be read. Comparing
// modification times instead would miss chmod, chown and 'cp -p'.
func fingerprintOf(path string) string {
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
