package fsm

import "fencepost/fsm/fsmpb"

// backupSaved applies the command by which a client confirms that it has stored a backup, and records the time of that
// backup. A retry does not change that time again (P11).
func (s *State) backupSaved(c *fsmpb.BackupSaved) *fsmpb.Outcome {
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	s.backupSavedMS = c.UnixMs
	o := &fsmpb.Outcome{}
	s.remember(c.Principal, c.Request, o, keepUsualTime)
	return o
}
