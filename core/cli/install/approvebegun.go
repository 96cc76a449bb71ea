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

// This file continues the interrupted approval of a copy. Its record may be the only one of the machine's keys (R7).

// markBegun gives the copies their records. It ends only a hold that the copy's own entry can have caused, which has the
// record's name or none yet.
func (w waitingCopies) markBegun(begun map[string]localstate.Approval) {
	for i := range w.copies {
		one := &w.copies[i]
		approval, found := begun[one.Code().Short]
		if !found || one.retired {
			continue
		}
		one.begun = &approval
		key := serialKey(one.Serial)
		if holder := w.used[key]; w.claims[key] == 1 && (holder == approval.Name || wire.IsMachineID(holder)) {
			one.obstacle = ""
		}
	}
}

// repeats reports whether the arguments ask for what the record has.
func repeats(b *localstate.Approval, name string, labels map[string]string, replace bool) bool {
	recorded := maps.Clone(b.Labels)
	maps.DeleteFunc(recorded, func(key, _ string) bool {
		_, given := labels[key]
		inherited := replace && (isSetting(key) || slices.Contains(b.Moved, key))
		return inherited && !given
	})
	return name == b.Name && replace == (b.Replaces != "") && maps.Equal(labels, recorded)
}

// checkNotAdmitted returns an error if the interrupted approval has reached the plane, which then keeps its name and labels.
func (a *approval) checkNotAdmitted(ctx context.Context, b *localstate.Approval) error {
	list, err := a.plane.Machines(ctx, wire.MachineFilter{Names: b.Name})
	isCopy := func(m wire.Machine) bool { return m.ID != b.Replaces && m.Labels[labelSerial] == b.Labels[labelSerial] }
	if err != nil || !slices.ContainsFunc(list.Machines, isCopy) {
		return err
	}
	return fault.New(fault.Refused, wire.CodeConflict, "an interrupted approval already admitted this machine as %s (%s); finish it by rerunning it with the same arguments",
		newcomer{name: b.Name, old: b.Replaces}.describe(), phrase.Pairs(b.Labels)).WithHint("you can then change the name and labels with fleet rename and fleet label")
}

// isStuck reports whether an error refuses to continue the copy's approval. That must not stop the other copies.
func (one imageCopy) isStuck(err error) bool {
	if err == nil || one.begun == nil {
		return false
	}
	exit := fault.Of(err).Exit
	return exit == fault.Refused || exit == fault.Usage || exit == fault.NotFound
}
