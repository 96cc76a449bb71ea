package server

import (
	"context"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/destination"
	"fleet.example/fleet/planed/notify"
	"fleet.example/fleet/planed/replica"
	"fleet.example/fleet/planed/store"
)

// scopedNotifier is a destination and the notifier that serves it.
type scopedNotifier struct {
	destination destination.Destination
	notifier    *notify.Notifier
}

// countTimeout limits how long planed status counts the machines of destinations.
const countTimeout = 2 * time.Second

// serialSearches lets one search run at a time, so that users' lists never queue behind those of many destinations.
type serialSearches struct {
	notify.Store
	mu sync.Mutex
}

func (s *serialSearches) FindMachines(
	ctx context.Context, sel store.Selection, after wire.MachineSortKey, limit int,
) ([]wire.MachineSortKey, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Store.FindMachines(ctx, sel, after, limit)
}

// notifierConfig returns the settings that all notifiers have. Among replicas, each task has its own leader.
func (s *Server) notifierConfig(task, stateFile string) notify.Config {
	c := notify.Config{
		Store: s.store, Policy: s.opts.Policy, StateFile: stateFile, PlaneURL: s.urlSetting.Advertised, Log: s.opts.Log,
	}
	if s.replica != nil {
		c.Election = &replica.Election{Instance: &s.replica.Instance, TaskName: task}
		c.IsDatabaseUsable = s.replica.Ready
	}
	return c
}

func (s *Server) openMainNotifier() (err error) {
	o := s.opts
	if o.NotifyProgram == "" {
		return nil
	}

	c := s.notifierConfig("notify", filepath.Join(o.Dir, datadir.FileNotified))
	c.Send = notify.Program(o.NotifyProgram).Send
	c.ExpiryWatch = s.expiryWatch
	c.GroupAllKinds = o.NotifyGroupAllKinds
	c.Overview = func(ctx context.Context) (wire.Overview, error) { return s.api.NotifierOverview(ctx) }
	c.IsDepotDown = func() bool { return s.depotHealth().IsDown() }
	s.notifier, err = notify.Open(context.Background(), c)
	return err
}

// openScopedNotifiers also deletes the state of destinations that no longer exist.
func (s *Server) openScopedNotifiers() error {
	o := s.opts
	var opened []scopedNotifier
	inUse := map[string]bool{}
	shared := &serialSearches{Store: s.store}
	for _, d := range o.NotifyDestinations {
		name := datadir.ScopedNotifiedFile(d.StateID())
		inUse[name] = true

		argv, env := d.Command(os.Environ())
		c := s.notifierConfig("destination/"+d.StateID(), filepath.Join(o.Dir, name))
		c.Store = shared
		c.Scope = &notify.Scope{Labels: d.Labels, Send: func(ctx context.Context, doc *wire.ScopedNotification) error {
			return d.HideRecipient(notify.Command{Argv: argv, Env: env}.SendScoped(ctx, doc))
		}}
		c.GroupAllKinds = true
		c.Log = o.Log.With("for", d.Selector())

		n, err := notify.Open(context.Background(), c)
		if err != nil {
			return err
		}
		opened = append(opened, scopedNotifier{d, n})
	}
	s.scopedNotifiers = opened

	entries, err := os.ReadDir(o.Dir)
	for _, e := range entries {
		if isState, _ := filepath.Match(datadir.ScopedNotifiedFile("*"), e.Name()); isState && !inUse[e.Name()] {
			os.Remove(filepath.Join(o.Dir, e.Name())) // the next start tries again
		}
	}
	return err
}

// startNotifiers spreads the destinations over a round, so that they do not all search the store at the same moment.
func (s *Server) startNotifiers(ctx context.Context) {
	if s.notifier != nil {
		s.wg.Go(func() { s.notifier.Run(ctx) })
	}

	for i, scoped := range s.scopedNotifiers {
		offset := s.opts.Policy.MinInterval() * time.Duration(i) / time.Duration(len(s.scopedNotifiers))
		s.wg.Go(func() {
			select {
			case <-ctx.Done():
			case <-time.After(offset):
				scoped.notifier.Run(ctx)
			}
		})
	}
}

// ownFailingDestinations returns the selectors of the destinations to which this process last failed to send.
func (s *Server) ownFailingDestinations() (selectors []string) {
	for _, scoped := range s.scopedNotifiers {
		if scoped.notifier.LastSendError() != "" {
			selectors = append(selectors, scoped.destination.Selector())
		}
	}
	return selectors
}

// failingDestinations also asks the other replicas, because only one of them sends to each destination.
func (s *Server) failingDestinations() []string {
	selectors := s.ownFailingDestinations()
	for _, r := range s.otherServingReplicas() {
		selectors = append(selectors, r.FailingDestinations...)
	}
	slices.Sort(selectors)
	return slices.Compact(selectors)
}

// destinationStatuses lists the main destination first. It counts the machines of the others, which reveals a mistyped label.
func (s *Server) destinationStatuses(ctx context.Context, canReadStore bool) (all []admin.Destination) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()

	if s.notifier != nil {
		all = append(all, admin.Destination{Recipient: s.opts.NotifyRecipient, Error: s.notifier.LastSendError()})
	}

	for _, scoped := range s.scopedNotifiers {
		d := scoped.destination
		status := admin.Destination{For: d.Selector(), Recipient: d.Recipient(), Error: scoped.notifier.LastSendError()}
		if canReadStore && ctx.Err() == nil {
			sel := store.Selection{Labels: d.Labels, Policy: s.opts.Policy, Now: time.Now()}
			if found, err := s.store.FindMachines(ctx, sel, wire.MachineSortKey{}, math.MaxInt); err == nil {
				status.Machines = new(len(found))
			}
		}
		all = append(all, status)
	}

	return all
}
