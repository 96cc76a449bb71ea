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

// KeyExpiring names the kind for wire.Overview.ExpiringKeys.
const KeyExpiring = "key_ends"

// The kinds for wire.Overview.Depot. fleet also uses them for what it learns from the depot itself.
const (
	DepotDown = "depot_down"
	DepotFull = "depot_full"
)

// DatabaseUnavailable is not in Kinds, because a plane cannot compute an overview without its database.
var DatabaseUnavailable = Kind{Name: "database_unavailable", Critical: true}

// Kinds lists all kinds, causes before their effects. Nobody may change it.
var Kinds = []Kind{
	{Name: "cannot_write", Critical: true, findProblems: writeFailureProblems},
	{Name: wire.OrderWaitsRollback, Critical: true, findProblems: storeRollbackProblems},
	{Name: "low_disk", findProblems: lowDiskProblems},
	{Name: DepotDown, Critical: true, findProblems: depotDownProblems},
	{Name: DepotFull, findProblems: depotFullProblems},
	{Name: "old_backup", findProblems: overdueBackupProblems},
	// This message arrives when the program works again, and tells people that they may have missed others.
	{Name: "cannot_notify", Critical: true, NotifyDelay: time.Hour, findProblems: notifyFailureProblems},
	{Name: "destination_failing", NotifyDelay: 2 * time.Minute, findProblems: failingDestinationProblems},
	{Name: "rotation_undone", findProblems: undoneRotationProblems},
	{Name: "gate_reverted", findProblems: revertedGateTokenProblems},
	{Name: "expiring", NotifyMode: OwnEvents, countAffected: func(doc *wire.Overview) int { return len(doc.Expiring) }},
	{Name: KeyExpiring, NotifyMode: StartOnly, findProblems: expiringKeyProblems},

	{Name: wire.ConcernBehind, Critical: true, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Outdated credentials", PhraseAfterCount: "rejected for an outdated credential",
			BlockerFilter: wire.ConcernBehind}},
	{Name: wire.ConcernMTLS, Critical: true, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Mutual TLS port unreachable", PhraseAfterCount: "unable to reach the mutual TLS port",
			BlockerFilter: wire.ConcernMTLS}},
	{Name: wire.ConcernRevived, NotifyDelay: 10 * time.Minute,
		MachineConcern: &MachineConcern{Title: "Revived credentials",
			PhraseAfterCount: "whose old credential is valid again after a restore", BlockerFilter: wire.ConcernRevived}},
	{Name: wire.ConcernSilent, Critical: true, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Silent", PhraseAfterCount: "silent", LifecycleFilter: wire.LifecycleUnknown}},
	{Name: wire.ConcernDown, Critical: true, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Not back from a shutdown", PhraseAfterCount: "not back from a shutdown",
			PresenceFilter: wire.Absent, LifecycleFilter: wire.LifecycleStopped}},
	{Name: wire.ConcernBlocked, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Blocked", PhraseAfterCount: "blocked", ReadinessFilter: wire.Blocked}},
	{Name: wire.ConcernClone, Critical: true, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Suspected clones", PhraseAfterCount: "possibly cloned", OnlyClones: true}},
	{Name: wire.ConcernVersion, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Failed versions", PhraseAfterCount: "with a failed version of the agent",
			BlockerFilter: wire.CodeVersionFailed}},
	{Name: wire.ConcernHealth, Critical: true, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Failing health checks", PhraseAfterCount: "failing a health check", BlockerFilter: wire.CodeHealthFailing}},
	{Name: wire.ConcernDepot, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Depot unreachable", PhraseAfterCount: "unable to reach the depot", BlockerFilter: wire.CodeDepotBlocked}},
	{Name: wire.ConcernClock, NotifyDelay: time.Hour,
		MachineConcern: &MachineConcern{Title: "Wrong clocks", PhraseAfterCount: "with a clock more than ten minutes off",
			BlockerFilter: wire.CodeClockFarOff}},
	{Name: wire.ConcernOldAgent, NotifyDelay: time.Hour,
		MachineConcern: &MachineConcern{Title: "Old agents", PhraseAfterCount: "with an agent that is too old", BlockerFilter: wire.ConcernOldAgent}},
	{Name: wire.ConcernNameTaken, NotifyDelay: time.Hour,
		MachineConcern: &MachineConcern{Title: "Unnamed machines", PhraseAfterCount: "unnamed because the host name was taken",
			BlockerFilter: wire.ConcernNameTaken}},
	{Name: wire.ConcernNever, NotifyDelay: time.Hour,
		MachineConcern: &MachineConcern{Title: "Never checked in", PhraseAfterCount: "never checked", PresenceFilter: wire.Never}},
	{Name: wire.ConcernStuck, NotifyMode: OwnEvents,
		MachineConcern: &MachineConcern{Title: "Stuck orders", PhraseAfterCount: "with stuck orders"}},

	{Name: "failed_orders", NotifyMode: OwnEvents, countAffected: func(doc *wire.Overview) int { return doc.FailedOrders }},
	{Name: "paused", NotifyMode: OwnEvents, countAffected: func(doc *wire.Overview) int { return len(doc.PausedBatches) }},
	{Name: "rotation", DescribedByClient: true, NotifyDelay: time.Hour, findProblems: rotationStragglerProblems},
	{Name: "gate_refused", DescribedByClient: true, NotifyDelay: 10 * time.Minute, findProblems: wrongGateTokenProblems},
}

var showStatusStep = PlaneHostStep(remedy.Looks, "to see why", RunAsPlanePrefix+"status")

func writeFailureProblems(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.CannotWriteStore {
		return nil
	}
	return singleProblem("the plane cannot write to its disk", showStatusStep,
		PlaneHostStep(remedy.Fixes, "free space or repair the disk; the plane then resumes automatically", ""))
}

func storeRollbackProblems(doc *wire.Overview, _ time.Time) []Problem {
	if doc.StoreRollback == nil {
		return nil
	}

	const summary = "the plane's store was rolled back: removed access may work again, and older orders are held"
	const command = RunAsPlanePrefix + "recover-rollback"
	if doc.StoreRollback.HasAuditLogCopy {
		return singleProblem(summary, PlaneHostStep(remedy.Fixes, "to replay the lost removals from the preserved audit log", command))
	}

	return singleProblem(summary,
		PlaneHostStep(remedy.Fixes, "if a copy of the audit log survived", command+" --replay-audit FILE").WithPlaceholder(),
		PlaneHostStep(remedy.Removes, "otherwise", command+" --accept-lost-deletions").
			Destroying("the held orders and all logins; you must repeat recent removals, locks and rotations yourself"))
}

func lowDiskProblems(doc *wire.Overview, now time.Time) []Problem {
	disk := doc.LowDisk
	if disk == nil {
		return nil
	}
	if disk.OnlyInodesLow {
		return singleProblem("the server's disk is running out of inodes", PlaneHostStep(remedy.Fixes, "delete files or enlarge the disk", ""))
	}

	export := "/var/lib/fleet/audit-" + now.UTC().Format("20060102-1504") + ".jsonl.gz"
	before := now.UTC().AddDate(0, 0, -30).Format(time.DateOnly)
	prune := fmt.Sprintf("%[1]saudit export %[2]s && %[1]saudit prune --before %[3]s --exported %[2]s", RunAsPlanePrefix, export, before)
	return singleProblem("the server's disk has only "+printable.Size(disk.FreeBytes)+" free",
		PlaneHostStep(remedy.Fixes, "free space or enlarge the disk", ""),
		PlaneHostStep(remedy.Removes, "to prune the audit log of "+printable.Size(disk.AuditLogBytes), prune).
			Destroying("the plane's entries before "+before+"; move the exported file to another host, and keep it"))
}

func depotDownProblems(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.Depot.IsDown() {
		return nil
	}

	summary := "the depot is down: depotd is not responding"
	if doc.Depot.Failure == wire.DepotStopped {
		summary = "the depot is down: depotd is not running"
	}
	return singleProblem(summary,
		PlaneHostStep(remedy.Looks, "to see why", "journalctl -u depotd -n 20"),
		PlaneHostStep(remedy.Fixes, "to restart it", "systemctl restart depotd"),
		PlaneHostStep(remedy.Fixes, "if you have retired this depot", "systemctl disable --now depotd"))
}

func depotFullProblems(doc *wire.Overview, _ time.Time) []Problem {
	depot := doc.Depot
	switch {
	case depot == nil:
		return nil
	case depot.UsedPercent >= wire.DepotWarnPercent:
		return singleProblem(fmt.Sprintf("the depot is %d%% full", depot.UsedPercent),
			remedy.Fix("to delete files that no order needs", "depot", "show").PerformedBy("a member of the team"),
			PlaneHostStep(remedy.Fixes, "free space on its disk, or raise MAX_GIB in /etc/fleet-depot/settings and restart depotd", ""))
	case depot.LowOnDisk:
		return singleProblem("the depot's disk is nearly full", PlaneHostStep(remedy.Fixes, "free space or enlarge the disk", ""))
	case depot.LowOnInodes:
		return singleProblem("the depot's disk is running out of inodes", PlaneHostStep(remedy.Fixes, "delete files or enlarge the disk", ""))
	}
	return nil
}

func overdueBackupProblems(doc *wire.Overview, _ time.Time) []Problem {
	last := doc.Backup
	if last == nil || !last.Overdue {
		return nil
	}

	p := Problem{RemedySteps: []remedy.Step{PlaneHostStep(remedy.Fixes, "to back up now and every night", "sudo planed setup")}}
	switch {
	case last.TakenBeforeRotation:
		p.Summary = "the server's last backup predates its new URL or root"
		p.ExtraNotifyDelay = 10 * time.Minute // the server is making a new one
	case last.At == nil:
		p.Summary = "the server has no backup"
		p.ExtraNotifyDelay = 10 * time.Minute // planed setup may be writing the first one
	default:
		p.Summary = "the server's last backup is from " + last.At.DisplayLocal()
	}

	return []Problem{p}
}

func notifyFailureProblems(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.CannotNotify {
		return nil
	}
	return singleProblem("the plane has failed to send notifications", showStatusStep,
		PlaneHostStep(remedy.Fixes, "after fixing the cause, to retry immediately", "systemctl restart planed"))
}

func failingDestinationProblems(doc *wire.Overview, _ time.Time) (all []Problem) {
	steps := []remedy.Step{
		showStatusStep,
		PlaneHostStep(remedy.Fixes, "if its address has changed, run planed setup --for again with the new one", ""),
		PlaneHostStep(remedy.Fixes, "after fixing the cause, to retry immediately", "systemctl restart planed"),
	}
	for _, selector := range doc.FailingDestinations {
		all = append(all, Problem{DedupKey: selector, Summary: "the plane cannot deliver the alerts for " + selector, RemedySteps: steps})
	}
	return all
}

func undoneRotationProblems(doc *wire.Overview, _ time.Time) (all []Problem) {
	const owner = "an owner of the plane"
	add := func(material, name string, steps ...remedy.Step) {
		if slices.Contains(doc.UndoneRotations, material) {
			all = append(all, Problem{DedupKey: material, Summary: "a retired " + name + " is valid again after a restore", RemedySteps: steps})
		}
	}

	add(wire.MaterialGate, "gate token", remedy.Fix("", "rotate", "gate", "--leave-absent").PerformedBy(owner))
	add(wire.MaterialURL, "URL", remedy.Fix("run fleet rotate url again; machines that had already moved cannot connect until then").PerformedBy(owner),
		remedy.Inspect("for instructions", "help", "rotate", "url"))
	add(wire.MaterialTrust, "root", PlaneHostStep(remedy.Fixes, "to create a new root certificate", RunAsPlanePrefix+"ca new-root && systemctl reload planed"),
		remedy.Fix("run fleet rotate ca again with its pin; machines that had already moved cannot connect until then").PerformedBy(owner))
	return all
}

func revertedGateTokenProblems(doc *wire.Overview, _ time.Time) []Problem {
	if !doc.GateFileReverted {
		return nil
	}
	return singleProblem("the gate token file had a retired token or reused a version number, so the current token is still valid",
		PlaneHostStep(remedy.Fixes, "after writing a token with a higher version, or updating the old copy in your configuration management",
			"systemctl reload planed"))
}

func expiringKeyProblems(doc *wire.Overview, _ time.Time) (all []Problem) {
	for _, key := range doc.ExpiringKeys {
		all = append(all, Problem{
			DedupKey:    key.Person + "/" + key.Until.UTC().Format(time.RFC3339),
			Summary:     key.Person + "'s key expires at " + key.Until.UTC().Format(time.DateTime) + " UTC",
			RemedySteps: []remedy.Step{remedy.Fix("extend the key if it is still needed; fleet overview shows the command").PerformedBy("an administrator of the team")},
		})
	}
	return all
}

func rotationStragglerProblems(doc *wire.Overview, _ time.Time) (all []Problem) {
	for _, material := range slices.Sorted(maps.Keys(doc.Stragglers)) {
		if doc.Stragglers[material] > 0 {
			all = append(all, Problem{DedupKey: material, Summary: "the " + material + " rotation waits for machines"})
		}
	}
	return all
}

func wrongGateTokenProblems(doc *wire.Overview, _ time.Time) []Problem {
	if doc.GateRefused == nil {
		return nil
	}
	return singleProblem("the plane refuses requests with a wrong gate token")
}
