package autobackup

import (
	"context"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// optOutSetting returns no_backup_copy, and whether the plane may be told.
func optOutSetting(c *factory.Call) (optedOut, isReportable bool) {
	settings, err := localstate.LoadSettings(c.Factory.Dirs)
	return settings[offFlag] == "true", err == nil && isUser(c)
}

// ReportOptOut tells the plane of a change of no_backup_copy. A workstation withdraws only what it has reported, so an owner's other
// workstations do not undo it. server can be nil. If it contradicts the setting, as after a restore, ReportOptOut corrects both.
func ReportOptOut(ctx context.Context, c *factory.Call, p *localstate.Plane, client *planeclient.Client, server *wire.BackupState) {
	optedOut, isReportable := optOutSetting(c)
	isContradicted := optedOut && server != nil && server.Uncopied
	if isContradicted {
		server.Uncopied = false
	}
	if !isReportable {
		return
	}
	if optedOut == p.BackupCopy().OptedOut && !isContradicted {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, foregroundTimeout)
	defer cancel()
	if client.SetBackupOptOut(ctx, optedOut) == nil {
		p.UpdateBackupCopy(ctx, func(b *localstate.BackupCopy) { b.OptedOut = optedOut }) // a failure only repeats the report
	}
}

// reportOptOutIfDue tries at most hourly, because the plane refuses a user who is not an owner.
func reportOptOutIfDue(c *factory.Call, p *localstate.Plane) {
	optedOut, isReportable := optOutSetting(c)
	known := p.BackupCopy()
	if !isReportable || optedOut == known.OptedOut || time.Since(known.ReportedAt).Abs() < checkInterval {
		return
	}
	if p.UpdateBackupCopy(context.Background(), func(b *localstate.BackupCopy) { b.ReportedAt = time.Now() }) == nil {
		newKeeper(c, p).start()
	}
}
