package fsm

import "fencepost/fsm/fsmpb"

// backupSaved applies the command by which a client confirms that it has stored a backup, and records the time of that
// backup. A retry does not change that time again (P11).
func (s *State) backupSaved(c *fsmpb.BackupSaved) *fsmpb.Outcome {
	// checkRetry returns nil for a new request. Otherwise it returns the remembered outcome, or a refusal.
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	s.backupSavedMS = c.UnixMs
	o := &fsmpb.Outcome{}
	// Keep the outcome for retries. false: the request neither holds a lease nor waits for one.
	s.remember(c.Principal, c.Request, o, false)
	return o
}
