package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// Scope limits a Notifier to the machines with certain labels, for a recipient outside the team.
//
// The invariant (R65): the messages are the same as if the other machines, the orders and the users did not exist.
//
//   - The Notifier has its own state, groups, quiet periods and retries, and its searches find only matching machines.
//   - It reports the start of a problem only if the row that the message is built from matches.
//   - It follows a machine that no longer matches only until the reported problems end. The recipient learns nothing but
//     that end, under the name that it already knows.
//   - It sends only wire.ScopedNotification, which has no room for anything else.
type Scope struct {
	Labels wire.Selector
	Send   func(context.Context, *wire.ScopedNotification) error
}

// scopedStore is a Store whose searches find only machines with certain labels.
type scopedStore struct {
	Store
	labels wire.Selector
}

func (s scopedStore) FindMachines(
	ctx context.Context, sel store.Selection, after wire.MachineSortKey, limit int,
) ([]wire.MachineSortKey, error) {
	sel.Labels = s.labels
	return s.Store.FindMachines(ctx, sel, after, limit)
}

func (n *Notifier) isInScope(labels map[string]string) bool {
	return n.Scope == nil || n.Scope.Labels.Match(labels)
}

// addProblemsOutsideScope completes the problems of reported machines, so that a changed label does not look like a recovery.
func (n *Notifier) addProblemsOutsideScope(ctx context.Context, current map[string]problem, now time.Time) error {
	if n.Scope == nil {
		return nil
	}

	for id, reported := range n.state.ReportedByMachine {
		if reported&^current[id] == 0 {
			continue
		}

		row, err := n.machineRow(ctx, id)
		if err != nil {
			return err
		}
		if row != nil {
			current[id] |= n.problemsOf(row, now)
		}
	}

	return nil
}

func (n *Notifier) problemsOf(row *machine.Row, now time.Time) (all problem) {
	for kind, sel := range selectionByProblem {
		sel.Policy, sel.Now = n.Policy, now
		if sel.Matches(row, n.Store.Epoch()) {
			all |= kind
		}
	}
	return all
}

// nameKey returns the key of a condition in state.ReportedNames.
func (c condition) nameKey() string { return fmt.Sprintf("%s/%d", c.machine, c.kind) }

// nameToReport returns the machine's current name for the start of a problem. For its end, it returns the name that the
// recipient was told.
func (n *Notifier) nameToReport(c condition, row *machine.Row) string {
	if n.isProblemStart(c) {
		return row.Name
	}

	told, isRecorded := n.state.ReportedNames[c.nameKey()]
	if !isRecorded && n.isInScope(row.Labels) {
		return row.Name
	}
	return told
}

// deliver passes a notification to the recipient, in the form that the recipient may see.
func (n *Notifier) deliver(ctx context.Context, doc *wire.Notification, s *pendingEvent) error {
	if n.Scope == nil {
		return n.Send(ctx, doc)
	}

	scoped := &wire.ScopedNotification{
		Schema: wire.SchemaScopedNotification, Event: doc.Event, NoticedAt: doc.NoticedAt, Summary: doc.Summary,
	}
	detail := s.causeDetail
	if g := doc.Group; g != nil {
		detail = g.Cause
		scoped.Group = &wire.ScopedGroup{Count: g.Count, FirstMachines: g.FirstMachines}
	} else {
		scoped.Machine = n.scopedMachine(&doc.Machine, s.machineName)
	}

	causes := slices.DeleteFunc([]string{s.warningCode, detail}, func(part string) bool { return part == "" })
	scoped.Cause = strings.Join(causes, ": ")
	return n.Scope.Send(ctx, scoped)
}

func (n *Notifier) scopedMachine(m *wire.Machine, name string) *wire.ScopedMachine {
	scoped := &wire.ScopedMachine{ID: m.ID, Name: name}
	if n.isInScope(m.Labels) {
		scoped.Presence = m.Presence
		scoped.Lifecycle = m.Lifecycle.State
		scoped.Readiness = m.Readiness.State
	}
	return scoped
}

// forgetHarmlessSendError ends the failure of a destination that has missed nothing, because the problem ended before a retry.
// Otherwise the failure would last until its next event, which can take months.
func (n *Notifier) forgetHarmlessSendError() {
	isIdle := len(n.unreportedConditions) == 0 && len(n.state.Outbox) == 0
	if isIdle && !n.hasDroppedEvent {
		n.lastSendErr.Store(nil)
	}
}
