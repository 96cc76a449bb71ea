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
	// namesMark separates the settings from the names, which editors list.
	namesMark = "\n# The machines that fleet last saw:\n"
	// maxNamesAge is how long the names are used without asking the plane, which has refreshTimeout to answer.
	maxNamesAge    = 5 * time.Minute
	refreshTimeout = 2 * time.Second
)

// OfPlane returns the setups for a plane. isLastLogin says that the user did not choose the plane with a flag or variable.
func OfPlane(state, plane string, isLastLogin bool) (found []Setup) {
	files, _ := os.ReadDir(dirIn(state))
	for _, file := range files {
		suffix, isSettings := strings.CutSuffix(file.Name(), ".conf")
		if s, err := Open(state, suffix); err == nil && isSettings {
			settings, _ := s.read()
			if strings.HasPrefix(settings, header(plane)) || (isLastLogin && strings.HasPrefix(settings, header(""))) {
				found = append(found, s)
			}
		}
	}
	return found
}

func (s Setup) read() (settings string, names []string) {
	text, _ := os.ReadFile(s.Path())
	settings, hosts, _ := strings.Cut(string(text), namesMark)
	for line := range strings.Lines(hosts) {
		names = append(names, strings.TrimSuffix(strings.TrimPrefix(line, "Host "), "."+s.suffix+"\n"))
	}
	return settings, names
}

// SaveNames replaces the names in the settings, if those exist. It skips invalid names.
func (s Setup) SaveNames(names []string) error {
	settings, _ := s.read()
	if settings == "" {
		return nil
	}

	text := []byte(settings + namesMark)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if wire.CheckName(name) == nil {
			text = append(text, "Host "+name+"."+s.suffix+"\n"...)
		}
	}
	return errors.Join(durable.WriteIfChanged(s.Path(), text, 0o600), os.Chtimes(s.Path(), time.Time{}, time.Now()))
}

// Names returns the names of all known machines, and saves them. It asks the plane if the saved names are old, or do not
// settle the wanted one. Linked machines work without the plane, so a failure only leaves the names incomplete.
func (s Setup) Names(ctx context.Context, p *localstate.Plane, connect func() (*planeclient.Client, error), wanted string) []string {
	_, names := s.read()
	st, err := os.Stat(s.Path())
	isStale := err != nil || time.Since(st.ModTime()) > maxNamesAge || !slices.Contains(names, wanted) || Twin(names, wanted) != ""
	if isStale {
		if listed, err := fetchNames(ctx, connect); err == nil {
			names = listed
		}
	}

	links, _ := p.Links().All()
	for _, l := range links {
		names = append(names, l.MachineName)
	}
	entries, _ := p.TeamEntries().All()
	for _, e := range entries {
		names = append(names, e.Name)
	}

	if isStale {
		s.SaveNames(names)
	}
	return names
}

func fetchNames(ctx context.Context, connect func() (*planeclient.Client, error)) (names []string, err error) {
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

// Twin returns a name that differs from the wanted one only in case, or "". ssh gives both the same ControlMaster.
func Twin(names []string, wanted string) string {
	for _, name := range names {
		if name != wanted && strings.EqualFold(name, wanted) {
			return name
		}
	}
	return ""
}
