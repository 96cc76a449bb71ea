package release

import (
	"context"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// SyncOptions has the options of Snapshot.Sync. With ReinstallSelection, EachDir or AcceptGap, the Snapshot must have one release.
type SyncOptions struct {
	planner.SyncRequest
	EachDir            batch.EachDir // the --each directory, or ""; with ReinstallSelection, its files replace the machines' existing ones
	AcceptGap          bool          // first accept the loss of the revisions that the depot lacks
	PruneOnPartialSync bool          // prune old documents even though OnlyMachines is set
	// OnPreview is called with each release's plan before its orders are submitted. It can be nil.
	OnPreview func(*planner.Preview)
	// Confirm is called with reasons why a step may be a mistake, and returns an error to stop it. It can be nil unless
	// ReinstallSelection is set.
	Confirm func(doubts []string) error
	// ConfirmDowngrade is like Confirm, for a step that would bring back an earlier per-machine file.
	ConfirmDowngrade func(warning string) error
}

func (s SyncOptions) confirm(doubts ...string) error {
	if len(doubts) == 0 {
		return nil
	}
	return s.Confirm(doubts)
}

// SyncResult is what a Sync has done for one version, or why it could do nothing.
type SyncResult struct {
	Release string `json:"release"`         // the release's name
	Version string `json:"version"`         // empty if the orders remove the release, or if it has an error
	BatchID string `json:"batch,omitempty"` // the ID of the batch with the new orders
	// OrderedMachines names the machines that got an order, or would get one in a dry run.
	OrderedMachines []string `json:"machines"`
	// HealthCheckOnly means that the orders install nothing, and only restart the version's health check.
	HealthCheckOnly bool `json:"check_only,omitempty"`
	// CancelledMachines names the machines whose waiting orders were cancelled, because they no longer apply.
	CancelledMachines []string                `json:"cancelled,omitempty"`
	ExpiresAt         wire.Time               `json:"expires_at,omitzero"` // when the new orders expire
	MissedMachines    []planner.MissedMachine `json:"missed,omitempty"`    // the machines that needed an order but did not get one
	Error             *wire.ErrorDetail       `json:"error,omitempty"`     // why nothing could be done; absent on success
}

// Sync creates and cancels orders so that each machine gets the version that it should have. It handles the oldest
// release first, and a failure in one release does not stop the others. In a dry run, the steps say what a real sync
// would do.
func (s *Snapshot) Sync(ctx context.Context, opts SyncOptions) ([]SyncResult, error) {
	if opts.AcceptGap {
		if err := s.acceptAllGaps(ctx, s.releases[0]); err != nil {
			return nil, err
		}
	} else if err := s.checkNamedExist(); err != nil {
		return nil, err
	}

	releases := s.releases
	if len(releases) > 0 {
		if err := s.shelf.RequireFullKey(releases[0], "catching up"); err != nil {
			return nil, err
		}
	}

	if opts.ReinstallSelection != nil {
		if err := s.prepareReinstall(ctx, releases[0], &opts); err != nil {
			return nil, err
		}
	} else if opts.EachDir != "" {
		if err := s.addEntriesToVersions(ctx, releases[0], opts); err != nil {
			return nil, err
		}
	}

	steps := []SyncResult{}
	for _, r := range releases {
		done, err := s.syncOne(ctx, r, opts)
		steps = append(steps, done...)
		if ctx.Err() != nil {
			return steps, ctx.Err()
		}
		if err != nil {
			steps = append(steps, SyncResult{Release: r.Name, OrderedMachines: []string{}, Error: new(planner.ErrorDetailOf(err))})
		}
	}

	return steps, nil
}

// addEntriesToVersions adds the new files from --each to the latest version, and to the other versions that new machines can get.
func (s *Snapshot) addEntriesToVersions(ctx context.Context, r *history.Release, opts SyncOptions) error {
	versions, err := planner.VersionsToAddEntriesTo(r)
	if err != nil {
		return err
	}

	fresh := map[string]history.Entry{}
	for _, v := range versions[1:] {
		set := s.sender.entrySetOf(r, v)
		if _, err := set.AddMissing(ctx, opts.EachDir); err != nil {
			return err
		}
		maps.Copy(fresh, set.EntriesToUpload)
	}

	if err := s.sender.addMissingEntries(ctx, r, versions[0], opts.EachDir); err != nil {
		return err
	}

	maps.Copy(fresh, s.sender.entrySetOf(r, versions[0]).EntriesToUpload)
	added := slices.SortedFunc(maps.Keys(fresh), nameset.CompareNatural)
	verb := "would add"
	if !s.client.DryRun {
		verb = "added"
		if err := s.sender.uploadNewEntries(ctx, r); err != nil {
			return err
		}
	}

	if len(added) > 0 {
		s.client.Progress.Notef("%s the per-machine files for %s to %s", verb, phrase.JoinNamesTruncated(added), r.Name)
	}

	return nil
}

func (s *SyncResult) addOrder(po *batch.PendingOrder) {
	if po.Err != nil {
		s.MissedMachines = append(s.MissedMachines, planner.MissedMachine{Machine: po.DisplayName(),
			Error: planner.ErrorDetailOf(po.Err), MachineRef: wire.NewMachineRef(po.ID, po.Name)})
		return
	}
	s.OrderedMachines = append(s.OrderedMachines, po.DisplayName())
	s.BatchID, s.ExpiresAt = po.PlaneRecord.Batch, po.PlaneRecord.ExpiresAt
}

// HasFailed reports whether the step has an error, or a machine missed its order for a reason that the user must fix. A
// secret that is withheld on purpose (orderspec.CodeWithheld) does not count.
func (s SyncResult) HasFailed() bool {
	return s.Error != nil || slices.ContainsFunc(s.MissedMachines, func(m planner.MissedMachine) bool { return m.Error.Code != orderspec.CodeWithheld })
}

// ApplyLabelsInMemory applies a label change to the machines with these IDs in memory only, so that a dry run of fleet label
// can show its effect on releases.
func (s *Snapshot) ApplyLabelsInMemory(ids map[string]bool, change *wire.LabelRequest) {
	s.previewLabelChange = change
	s.client.PreviewLabelsByMachine = map[string]map[string]string{}
	for _, r := range s.releases {
		for _, m := range r.TeamMachines {
			if ids[m.ID] {
				m.Labels = relabelled(m.Labels, change)
				s.client.PreviewLabelsByMachine[m.ID] = m.Labels
			}
		}
	}
}

// relabelled returns the labels after a change, which can be nil.
func relabelled(labels map[string]string, change *wire.LabelRequest) map[string]string {
	if change == nil {
		return labels
	}
	after := map[string]string{}
	maps.Copy(after, labels)
	for _, key := range change.RemoveKeys {
		delete(after, key)
	}
	maps.Copy(after, change.Set)
	return after
}

// WarnOfUnknownFrozenRelease warns if a fleet.freeze label names a release that does not exist. With such a typo, the machine
// would not be frozen.
func (s *Snapshot) WarnOfUnknownFrozenRelease(labels map[string]string) {
	for _, name := range releasestate.FrozenReleases(labels) {
		if name != releasestate.FreezeAll && !slices.ContainsFunc(s.releases, func(r *history.Release) bool { return r.Name == name }) {
			s.client.Progress.Notef("fleet: warning: the team has no release %s; %s must be a release name or all", name, releasestate.FreezeLabel)
		}
	}
}

// WarnIfRenameDropsRelease warns about each release that the renamed machines, given by ID, can still lose.
func (s *Snapshot) WarnIfRenameDropsRelease(ids map[string]bool, former string) {
	for _, r := range s.releases {
		for _, m := range history.Filter(r.TeamMachines, func(m *history.Machine) bool { return ids[m.ID] }) {
			if warning := planner.RenameWarning(r, m, former); warning != "" {
				s.client.Progress.Notef("fleet: %s", warning)
			}
		}
	}
}
