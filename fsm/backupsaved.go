package fsm

import "fencepost/fsm/fsmpb"

// backupSaved records the time of the last backup. A retry leaves it as it is (P11).
func (s *State) backupSaved(c *fsmpb.BackupSaved) *fsmpb.Outcome {
	if o, _ := s.repeated(c.Principal, c.Request); o != nil {
		return o
	}
	s.backupSavedMS = c.UnixMs
	o := &fsmpb.Outcome{}
	s.remember(c.Principal, c.Request, o, false)
	return o
}
