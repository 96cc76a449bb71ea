package hostkey

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// TeamPinsFile is the name of the file with a team's pins, in that team's directory of the state. It holds a list of
// ServerPins. A member of the team has confirmed each key.
const TeamPinsFile = "pins.json"

func (s *Store) teamPinFiles() []string {
	teams := filepath.Join(filepath.Dir(s.path), "teams")
	entries, _ := os.ReadDir(teams) // most people have no team
	var files []string
	for _, e := range entries {
		if e.Type().IsRegular() {
			continue // such as .DS_Store
		}
		files = append(files, filepath.Join(teams, e.Name(), TeamPinsFile))
	}
	return files
}

// teamEntries returns the pins of all teams. A server can have several entries.
func (s *Store) teamEntries() ([]ServerPins, error) {
	var all []ServerPins
	for _, file := range s.teamPinFiles() {
		cached, _ := s.teamCacheByPath.LoadOrStore(file, new(durable.CachedJSON[[]ServerPins]))
		entries, err := cached.(*durable.CachedJSON[[]ServerPins]).Read(file)
		if err != nil {
			return nil, err
		}
		all = append(all, entries...)
	}
	return all, nil
}

// TeamPins returns the keys that teams have pinned for p.
func (s *Store) TeamPins(p ServerID) ([]Pin, error) {
	entries, err := s.teamEntries()
	return pinsOf(entries, p), err
}

func pinsOf(entries []ServerPins, p ServerID) (pins []Pin) {
	for _, e := range entries {
		if e.Name == p.Name && e.JumpChain == p.JumpChain {
			pins = append(pins, e.PinnedKeys...)
		}
	}
	return pins
}

// CodeDisputed is the code of the error for a server with two different pins.
const CodeDisputed = "host_key_disputed"

// OwnAndTeamPins returns the keys that the person or a team has pinned for p. If they differ, it returns an error, because fleet
// cannot know which one is right (R2).
func (s *Store) OwnAndTeamPins(p ServerID) ([]Pin, error) {
	own, ownErr := s.OwnPins(p)
	shared, sharedErr := s.TeamPins(p)
	if err := cmp.Or(ownErr, sharedErr); err != nil || len(shared) == 0 {
		return own, err
	}

	all := slices.CompactFunc(slices.Concat(own, shared), func(a, b Pin) bool { return a.Key == b.Key })
	if len(all) == 1 {
		return all, nil
	}

	var said []string
	for _, pin := range all {
		who := "you have pinned "
		if pin.ConfirmedBy == ByTeam {
			who = "the team has pinned "
		}
		said = append(said, who+pin.Fingerprint)
	}

	return nil, fault.New(fault.HostKey, CodeDisputed, "conflicting host key pins: %s: %s", p, strings.Join(said, ", and ")).
		WithHint("check the fingerprint on the host and confirm it with fleet trust; to use the team's pin instead, run:\nfleet trust rm %s",
			printable.ShellCommand(p.String()))
}
