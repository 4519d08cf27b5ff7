package fsm

import (
	"pgregory.net/rapid"

	"fencepost/fsm/fsmpb"
)

func (g *generator) deletePrefix(t *rapid.T) *fsmpb.Command {
	c := &fsmpb.DeletePrefix{
		Prefix: pick(t, "prefix", "x", "x", "x/", "y", "z", ""), After: pick(t, "after", "", "", "a", "x"),
		AsOf: pick(t, "as of", 0, 0, 1, g.index-min(g.index, 5), g.index+1), Principal: g.principal(t), Limit: pick[uint32](t, "limit", 1000, 1000, 1, 1, 2, 0, 1001),
	}
	c.Request = g.request(t, "delete-prefix", c)
	return &fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}}
}

func backupSavedOf(unixMS uint64) *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: &fsmpb.BackupSaved{UnixMs: unixMS}}}
}

func (g *generator) backupSaved(t *rapid.T) *fsmpb.Command {
	c := &fsmpb.BackupSaved{UnixMs: g.nowMS, Principal: g.principal(t), Request: g.request(t, "saved", &fsmpb.BackupSaved{})}
	return &fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: c}}
}

func useFormatOf(format uint32) *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_UseFormat{UseFormat: &fsmpb.UseFormat{Format: format}}}
}
