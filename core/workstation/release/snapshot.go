package release

import (
	"context"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/storage"
)

// Snapshot holds a team's releases, read from the depot and the plane when a command starts. Its methods ask
// package planner what to do, and then sign and send the result. It is not safe for concurrent use.
type Snapshot struct {
	client             *batch.Client
	shelf              *storage.Shelf
	sender             *sender
	releases           []*history.Release // the oldest release first
	openedByName       bool               // the caller asked for these releases by name
	cachedUsage        *depot.Usage       // see depotUsage
	previewLabelChange *wire.LabelRequest // see ApplyLabelsInMemory
}

// requireTeamAndDepot returns an error unless the user has a team and a depot that support releases.
func requireTeamAndDepot(client *batch.Client) error {
	switch team := client.Plane.Team(); {
	case team == nil:
		return fault.New(fault.Refused, "no_team", "releases require a team, even for a single user").
			WithSteps(remedy.Fix("", "team", "init", "DIR").WithPlaceholder())
	case !team.Mode().HasChain():
		return errTeamNotUpgraded()
	case client.Depot == nil:
		return fault.New(fault.Refused, "no_depot", "releases require a depot").WithSteps(remedy.Inspect("", "help", "depot"))
	}
	return nil
}

func errTeamNotUpgraded() error {
	return fault.New(fault.Refused, "team_not_upgraded", "releases require an upgraded team").WithSteps(remedy.Fix("", "team", "upgrade"))
}

// Open reads the releases with these names, which need not exist, or all of the team if there are no names.
func Open(ctx context.Context, client *batch.Client, names ...string) (*Snapshot, error) {
	if team := client.Plane.Team(); team != nil && !team.Mode().IsUpgraded() {
		return nil, errTeamNotUpgraded()
	}
	return open(ctx, client, (*storage.Shelf).Read, names)
}

// OpenForListing is like Open, but stays fast for a release with many unpruned revisions, because it may skip old ones. The
// caller must therefore not sign or store anything. It also serves a team that is not upgraded.
func OpenForListing(ctx context.Context, client *batch.Client, names ...string) (*Snapshot, error) {
	return open(ctx, client, (*storage.Shelf).ReadForListing, names)
}

// readFunc is a method of storage.Shelf that reads releases.
type readFunc func(*storage.Shelf, context.Context, []string) ([]*history.Release, error)

func open(ctx context.Context, client *batch.Client, read readFunc, names []string) (*Snapshot, error) {
	if err := requireTeamAndDepot(client); err != nil {
		return nil, err
	}
	for _, name := range names {
		if err := wire.CheckReleaseName(name); err != nil {
			return nil, fault.Usagef("%q: %w", name, err)
		}
	}
	return openFromShelf(ctx, storage.NewShelf(client), read, names)
}

// rereadRelease reads one release again. It asks the plane and lists the depot as Open does, but reuses the documents that s
// has already verified.
func (s *Snapshot) rereadRelease(ctx context.Context, name string) (*Snapshot, error) {
	shelf := storage.NewShelf(s.client)
	shelf.ReadCache = s.shelf.ReadCache
	return openFromShelf(ctx, shelf, (*storage.Shelf).Read, []string{name})
}

func openFromShelf(ctx context.Context, s *storage.Shelf, read readFunc, names []string) (*Snapshot, error) {
	client := s.Client
	releases, err := read(s, ctx, names)
	if err != nil {
		return nil, err
	}
	storage.SaveSeenRevisions(client, releases...)
	return &Snapshot{client: client, shelf: s, sender: newSender(client, s), releases: releases, openedByName: len(names) > 0}, nil
}

// OpenIfAny is like Open, but returns nil, without contacting the plane, if the user has no releases. It also serves a team
// that is not upgraded, so that a removal still takes care of its stored versions.
func OpenIfAny(ctx context.Context, client *batch.Client) (*Snapshot, error) {
	if !mayHaveReleases(ctx, client) {
		return nil, nil
	}
	return open(ctx, client, (*storage.Shelf).Read, nil)
}

func mayHaveReleases(ctx context.Context, client *batch.Client) bool {
	if requireTeamAndDepot(client) != nil {
		return false
	}
	if known, _, _ := storage.ReadSeenRevisions(client); len(known) > 0 {
		return true
	}
	items, _ := storage.NewShelf(client).Store.List(ctx, history.ShelfPrefix) // without known releases, ignore a depot that is down or too old
	return len(items) > 0
}

// depotUsage returns how full the depot is, and caches the result for the other releases. It does not reuse a result
// that says the depot is crowded, because pruning one release may have freed enough space.
func (s *Snapshot) depotUsage(ctx context.Context) *depot.Usage {
	if s.cachedUsage == nil || s.cachedUsage.IsNearlyFull() || slices.ContainsFunc(s.cachedUsage.KeyShares, depot.KeyQuotaUsage.IsNearlyFull) {
		s.cachedUsage = s.client.DepotUsage(ctx)
	}
	return s.cachedUsage
}

// Release returns a release whose name Open was given. It has no versions if nobody has published it.
func (s *Snapshot) Release(name string) *history.Release {
	return s.releases[slices.IndexFunc(s.releases, func(r *history.Release) bool { return r.Name == name })]
}

// checkNamedExist returns an error if Open was given a name that no release has.
func (s *Snapshot) checkNamedExist() error {
	for _, r := range s.releases {
		if err := r.CheckExists(); err != nil && s.openedByName {
			return err
		}
	}
	return nil
}
