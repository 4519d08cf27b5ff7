package fsm

import "fencepost/fsm/fsmpb"

// backupSaved records the time of the last backup. A retry leaves it as it is (P11).
func (s *State) backupSaved(c *fsmpb.BackupSaved) *fsmpb.Outcome {
	// checkRetry returns nil for a new request. Otherwise it returns the remembered outcome, or a refusal.
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	s.backupSavedMS = c.UnixMs
	o := &fsmpb.Outcome{}
	s.remember(c.Principal, c.Request, o, false)
	return o
}
