package causes

import "sync/atomic"

// A Link is embedded in client.OutcomeError and client.Lease, so that the commands can get a result of [Recent.Err]
// from them. It must have no exported field or method, because that would become part of the client's API.
type Link struct{ cause atomic.Pointer[error] }

func (l *Link) link() *Link { return l }

// Linked is implemented by the types that embed a Link.
type Linked interface{ link() *Link }

// Set stores the cause of a failed call, or of a lease's failed renewals. It may be nil.
func Set(in Linked, cause error) {
	if cause == nil {
		in.link().cause.Store(nil)
		return
	}
	in.link().cause.Store(new(cause))
}

// Of returns what Set has stored, or nil.
func Of(in Linked) error {
	if cause := in.link().cause.Load(); cause != nil {
		return *cause
	}
	return nil
}

// Bare returns the most telling error itself, without the Summary that [Recent.Err] may have wrapped it in.
func Bare(err error) error {
	if s, ok := err.(*Summary); ok {
		return s.Err
	}
	return err
}
