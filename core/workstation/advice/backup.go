package advice

import "fleet.example/fleet/core/fault/remedy"

// backups returns the items for an old backup, and for what a restore has brought back. A restored server that is not up to date
// gives no overview, and its refusal has the step.
func (f *Facts) backups() (items []Item) {
	if b := f.Overview.Backup; b != nil && b.Overdue {
		problem := "the server has no backup"
		if b.At != nil {
			problem = "the server's last backup is from " + b.At.Shown()
		}
		if b.BeforeRotation {
			problem = "the server's last backup lacks its new URL or root"
		}
		items = append(items, item("old_backup", problem, onPlaneHost(remedy.Fixes, "to back up now and every night", "sudo planed setup")))
	}
	if f.Team != nil && len(f.Team.Revived) > 0 {
		items = append(items, about("revived", "deleted in the team, but not at the plane", f.Team.Revived,
			remedy.Remove("", "delete", word(f.Team.Revived[0])).By(f.Caller.member()).Destroying("its credential and its waiting orders")))
	}
	return items
}
