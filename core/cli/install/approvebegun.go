package install

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

// This file resumes an interrupted approval of a machine that booted from an image. The local record of that approval
// may hold the only copy of the machine's keys (R7).

// attachPendingApprovals attaches the records of interrupted approvals to the waiting machines.
//
// The interrupted run may already have recorded a machine's serial number for the team, so that the number now looks
// taken. attachPendingApprovals clears that obstacle if the team's entry can be the machine's own: it has the name from the record,
// or no name yet.
func (w waitingCopies) attachPendingApprovals(begun map[string]localstate.Approval) {
	for i := range w.copies {
		one := &w.copies[i]
		approval, found := begun[one.FingerprintCode().LookupPart]
		if !found || one.imageRetired {
			continue
		}
		one.interruptedApproval = &approval
		key := normalizeSerial(one.SerialNumber)
		holder := w.teamMachineBySerial[key]
		mayBeItsOwn := holder == approval.MachineName || wire.IsMachineID(holder)
		if w.countBySerial[key] == 1 && mayBeItsOwn {
			one.heldReason = ""
		}
	}
}

// matchesApproval reports whether the name, labels and --replace match those of an interrupted approval.
func matchesApproval(b *localstate.Approval, name string, labels map[string]string, replace bool) bool {
	recorded := maps.Clone(b.Labels)
	maps.DeleteFunc(recorded, func(key, _ string) bool {
		_, given := labels[key]
		isInheritable := isCheckInTimingLabel(key) || slices.Contains(b.MovedLabelKeys, key)
		inherited := replace && isInheritable
		return inherited && !given
	})
	return name == b.MachineName && replace == (b.ReplacesMachineID != "") && maps.Equal(labels, recorded)
}

// checkNotAdmitted returns an error if the interrupted approval already reached the plane. It is then too late to
// approve the machine with a different name or labels.
func (a *imageApprovalRun) checkNotAdmitted(ctx context.Context, b *localstate.Approval) error {
	list, err := a.admitter.Machines(ctx, wire.MachineFilter{Names: b.MachineName})
	isCopy := func(m wire.Machine) bool {
		return m.ID != b.ReplacesMachineID && m.Labels[labelSerial] == b.Labels[labelSerial]
	}
	if err != nil || !slices.ContainsFunc(list.Machines, isCopy) {
		return err
	}
	return fault.New(fault.Refused, wire.CodeConflict,
		"an interrupted approval already admitted this machine as %s (%s); finish it by rerunning it with the same arguments",
		newMachine{name: b.MachineName, replacedID: b.ReplacesMachineID}.describe(), phrase.FormatPairs(b.Labels)).
		WithHint("you can then change the name and labels with fleet rename and fleet label")
}

// cannotResume reports whether err means that this machine's interrupted approval cannot be resumed. The other machines
// should still be approved.
func (one imageCopy) cannotResume(err error) bool {
	if err == nil || one.interruptedApproval == nil {
		return false
	}
	exit := fault.Of(err).ExitStatus
	return exit == fault.Refused || exit == fault.Usage || exit == fault.NotFound
}
