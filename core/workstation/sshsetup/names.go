package sshsetup

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
)

const (
	// maxNamesAge is how long the names are used without asking the plane, which has refreshTimeout to answer.
	maxNamesAge    = 5 * time.Minute
	refreshTimeout = 2 * time.Second
)

// ConnectFunc returns a client for the plane.
type ConnectFunc func() (*planeclient.Client, error)

// SaveNames replaces the names in the settings, if those exist. It skips invalid names.
func (s Setup) SaveNames(names []string) error {
	settings := s.Text()
	if settings == "" {
		return nil
	}

	text := []byte(settings + s.renderNames(names))
	return errors.Join(durable.WriteIfChanged(s.Path(), text, 0o600), os.Chtimes(s.Path(), time.Time{}, time.Now()))
}

// RefreshNames asks the plane for the machines' names, and saves them with those that the workstation knows itself. Linked
// machines work without the plane, so a failure only leaves the names incomplete.
func (s Setup) RefreshNames(ctx context.Context, p *localstate.Plane, connect ConnectFunc) []string {
	names, err := fetchNames(ctx, connect)
	if err != nil {
		names = s.Read().names
	}

	names = slices.Concat(names, linkedNames(p), signedNames(p))
	s.SaveNames(names)
	return names
}

// Spellings returns the machine names that equal a word if case is ignored, as it is by ssh. The team's signed names come first:
// if one of them fits, the plane can add no other (R56).
func (s Setup) Spellings(ctx context.Context, p *localstate.Plane, connect ConnectFunc, word string) []string {
	if signed := SignedSpellings(p, word); len(signed) > 0 {
		return signed
	}

	saved := spellingsIn(slices.Concat(s.Read().names, linkedNames(p)), word)
	if len(saved) == 1 && s.areNamesRecent() {
		return saved
	}
	return spellingsIn(s.RefreshNames(ctx, p, connect), word)
}

// SignedSpellings is like Spellings, but looks only at the workstation's copy of the team's names.
func SignedSpellings(p *localstate.Plane, word string) []string {
	return spellingsIn(signedNames(p), word)
}

func spellingsIn(names []string, word string) []string {
	fitting := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.EqualFold(name, word) })
	slices.Sort(fitting)
	return slices.Compact(fitting)
}

func (s Setup) areNamesRecent() bool {
	st, err := os.Stat(s.Path())
	return err == nil && time.Since(st.ModTime()) <= maxNamesAge
}

func linkedNames(p *localstate.Plane) (names []string) {
	links, _ := p.Links().All()
	for _, l := range links {
		names = append(names, l.MachineName)
	}
	return names
}

func signedNames(p *localstate.Plane) (names []string) {
	entries, _ := p.TeamEntries().All()
	for _, e := range entries {
		names = append(names, e.Name)
	}
	return names
}

func fetchNames(ctx context.Context, connect ConnectFunc) (names []string, err error) {
	client, err := connect()
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	machines, err := client.MachineNamesAndIDs(ctx, wire.MachineFilter{})
	for _, m := range machines {
		names = append(names, m.Name)
	}
	return names, err
}
