package alertkind

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// KeyEnds names the kind for wire.Overview.ExpiringKeys.
const KeyEnds = "key_ends"

// Kinds lists all kinds, causes before their effects. Nobody may change it.
var Kinds = []Kind{
	{Name: "cannot_write", Critical: true, describe: cannotWrite},
	{Name: wire.OrderWaitsRollback, Critical: true, describe: rolledBack},
	{Name: "low_disk", describe: lowDisk},
	{Name: "old_backup", describe: oldBackup},
	// This message arrives when the program works again, and tells people that they may have missed others.
	{Name: "cannot_notify", Critical: true, Delay: time.Hour, describe: cannotNotify},
	{Name: "rotation_undone", describe: undoneRotations},
	{Name: "gate_reverted", describe: gateReverted},
	{Name: "expiring", Notice: OwnEvents, count: func(doc *wire.Overview) int { return len(doc.Expiring) }},
	{Name: KeyEnds, Notice: StartOnly, describe: describeExpiringKeys},

	{Name: wire.ConcernBehind, Critical: true, Notice: OwnEvents,
		Machines: &Machines{Title: "Outdated credentials", State: "rejected for an outdated credential", Blocker: wire.ConcernBehind}},
	{Name: wire.ConcernMTLS, Critical: true, Notice: OwnEvents,
		Machines: &Machines{Title: "Mutual TLS port unreachable", State: "unable to reach the mutual TLS port", Blocker: wire.ConcernMTLS}},
	{Name: wire.ConcernRevived, Delay: 10 * time.Minute,
		Machines: &Machines{Title: "Revived credentials", State: "whose old credential is valid again after a restore", Blocker: wire.ConcernRevived}},
	{Name: wire.ConcernSilent, Critical: true, Notice: OwnEvents,
		Machines: &Machines{Title: "Silent", State: "silent", Lifecycle: wire.LifecycleUnknown}},
	{Name: wire.ConcernDown, Critical: true, Notice: OwnEvents,
		Machines: &Machines{Title: "Not back from a shutdown", State: "not back from a shutdown", Presence: wire.Absent, Lifecycle: wire.LifecycleStopped}},
	{Name: wire.ConcernBlocked, Notice: OwnEvents,
		Machines: &Machines{Title: "Blocked", State: "blocked", Readiness: wire.Blocked}},
	{Name: wire.ConcernClone, Critical: true, Notice: OwnEvents,
		Machines: &Machines{Title: "Suspected clones", State: "possibly cloned", Clone: true}},
	{Name: wire.ConcernVersion, Notice: OwnEvents,
		Machines: &Machines{Title: "Failed versions", State: "with a failed version of the agent", Blocker: wire.CodeVersionFailed}},
	{Name: wire.ConcernHealth, Critical: true, Notice: OwnEvents,
		Machines: &Machines{Title: "Failing health checks", State: "failing a health check", Blocker: wire.CodeHealthFailing}},
	{Name: wire.ConcernDepot, Notice: OwnEvents,
		Machines: &Machines{Title: "Depot unreachable", State: "unable to reach the depot", Blocker: wire.CodeDepotBlocked}},
	{Name: wire.ConcernNever, Delay: time.Hour,
		Machines: &Machines{Title: "Never checked in", State: "never checked", Presence: wire.Never}},
	{Name: wire.ConcernStuck, Notice: OwnEvents,
		Machines: &Machines{Title: "Stuck orders", State: "with stuck orders"}},

	{Name: "failed_orders", Notice: OwnEvents, count: func(doc *wire.Overview) int { return doc.FailedOrders }},
	{Name: "paused", Notice: OwnEvents, count: func(doc *wire.Overview) int { return len(doc.PausedBatches) }},
	{Name: "rotation", Detailed: true, Delay: time.Hour, describe: waitingRotations},
	{Name: "gate_refused", Detailed: true, Delay: 10 * time.Minute, describe: gateRefused},
}

var showStatus = OnPlaneHost(remedy.Looks, "to see why", AsPlane+"status")

func cannotWrite(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.CannotWrite {
		return nil
	}
	return one("the plane cannot write to its disk", showStatus,
		OnPlaneHost(remedy.Fixes, "free space or repair the disk; the plane then resumes automatically", ""))
}

func rolledBack(doc *wire.Overview, _ time.Time) []Problem {
	if doc.Rollback == nil {
		return nil
	}

	const summary = "the plane's store was rolled back: removed access may work again, and older orders are held"
	const command = AsPlane + "recover-rollback"
	if doc.Rollback.HasLog {
		return one(summary, OnPlaneHost(remedy.Fixes, "to replay the lost removals from the preserved audit log", command))
	}

	return one(summary,
		OnPlaneHost(remedy.Fixes, "if a copy of the audit log survived", command+" --replay-audit FILE").WithPlaceholder(),
		OnPlaneHost(remedy.Removes, "otherwise", command+" --accept-lost-deletions").
			Destroying("the held orders and all logins; you must repeat recent removals, locks and rotations yourself"))
}

func lowDisk(doc *wire.Overview, now time.Time) []Problem {
	disk := doc.LowDisk
	if disk == nil {
		return nil
	}
	if disk.OnlyInodes {
		return one("the server's disk is running out of inodes", OnPlaneHost(remedy.Fixes, "delete files or enlarge the disk", ""))
	}

	export := "/var/lib/fleet/audit-" + now.UTC().Format("20060102-1504") + ".jsonl"
	before := now.UTC().AddDate(0, 0, -30).Format(time.DateOnly)
	prune := fmt.Sprintf("%[1]saudit export %[2]s && %[1]saudit prune --before %[3]s --exported %[2]s", AsPlane, export, before)
	return one("the server's disk has only "+printable.Size(disk.FreeBytes)+" free",
		OnPlaneHost(remedy.Fixes, "free space or enlarge the disk", ""),
		OnPlaneHost(remedy.Removes, "to prune the audit log of "+printable.Size(disk.AuditBytes), prune).
			Destroying("the plane's entries before "+before+"; move the exported file to another host, and keep it"))
}

func oldBackup(doc *wire.Overview, _ time.Time) []Problem {
	last := doc.Backup
	if last == nil || !last.Overdue {
		return nil
	}

	p := Problem{Steps: []remedy.Step{OnPlaneHost(remedy.Fixes, "to back up now and every night", "sudo planed setup")}}
	switch {
	case last.BeforeRotation:
		p.Summary = "the server's last backup lacks its new URL or root"
	case last.At == nil:
		p.Summary = "the server has no backup"
		p.Delay = 10 * time.Minute // planed setup may be writing the first one
	default:
		p.Summary = "the server's last backup is from " + last.At.Shown()
	}

	return []Problem{p}
}

func cannotNotify(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.CannotNotify {
		return nil
	}
	return one("the plane has failed to send notifications", showStatus,
		OnPlaneHost(remedy.Fixes, "after fixing the cause, to retry immediately", "systemctl restart planed"))
}

func undoneRotations(doc *wire.Overview, _ time.Time) (all []Problem) {
	const owner = "an owner of the plane"
	add := func(material, name string, steps ...remedy.Step) {
		if slices.Contains(doc.UndoneRotations, material) {
			all = append(all, Problem{Subject: material, Summary: "a retired " + name + " is valid again after a restore", Steps: steps})
		}
	}

	add(wire.MaterialGate, "gate token", remedy.Fix("", "rotate", "gate", "--leave-absent").PerformedBy(owner))
	add(wire.MaterialURL, "URL", remedy.Fix("run fleet rotate url again; machines that had already moved cannot connect until then").PerformedBy(owner),
		remedy.Inspect("for instructions", "help", "rotate", "url"))
	add(wire.MaterialTrust, "root", OnPlaneHost(remedy.Fixes, "to create a new root certificate", AsPlane+"ca new-root && systemctl reload planed"),
		remedy.Fix("run fleet rotate ca again with its pin; machines that had already moved cannot connect until then").PerformedBy(owner))
	return all
}

func gateReverted(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.GateReverted {
		return nil
	}
	return one("the gate token file had a retired token or reused a version number, so the current token is still valid",
		OnPlaneHost(remedy.Fixes, "after writing a token with a higher version, or updating the old copy in your configuration management",
			"systemctl reload planed"))
}

func describeExpiringKeys(doc *wire.Overview, _ time.Time) (all []Problem) {
	for _, key := range doc.ExpiringKeys {
		all = append(all, Problem{
			Subject: key.Person + "/" + key.Until.UTC().Format(time.RFC3339),
			Summary: key.Person + "'s key expires at " + key.Until.UTC().Format(time.DateTime) + " UTC",
			Steps:   []remedy.Step{remedy.Fix("extend the key if it is still needed; fleet overview shows the command").PerformedBy("an administrator of the team")},
		})
	}
	return all
}

func waitingRotations(doc *wire.Overview, _ time.Time) (all []Problem) {
	for _, material := range slices.Sorted(maps.Keys(doc.Stragglers)) {
		if doc.Stragglers[material] > 0 {
			all = append(all, Problem{Subject: material, Summary: "the " + material + " rotation waits for machines"})
		}
	}
	return all
}

func gateRefused(doc *wire.Overview, _ time.Time) []Problem {
	if doc.GateRefused == nil {
		return nil
	}
	return one("the plane refuses requests with a wrong gate token")
}
