package team

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/operator"
)

// acceptedFile holds a teamdir.Accepted. The other files of a team's state are derived from it.
const acceptedFile = "accepted.json"

// read implements operator.ReadTeam. A directory keeps the team that it had, so somebody who can push cannot put
// another team in its place.
func read(ctx context.Context, c *command.Call, dir, admin string) error {
	dirs := operator.DirsOf(c.Getenv)
	known, err := dirs.TeamAt(dir)
	if err != nil {
		return err
	}
	if known != nil {
		_, err := accept(ctx, dirs, known.List.Team, dir, "")
		return err
	}
	origin, err := identify(dir)
	if err != nil {
		return err
	}
	_, err = accept(ctx, dirs, origin.Team, dir, admin)
	return err
}

func identify(dir string) (teamdir.Origin, error) {
	origin, err := teamdir.Identify(dir)
	switch {
	case errors.Is(err, teamdir.ErrNoTeam):
		return origin, fault.New(fault.NotFound, "no_team", "%s is not the directory of a team", dir).
			WithHint("check out your team's directory there, or start a team with fleet team init")
	case err != nil:
		return origin, fault.New(fault.Refused, "team_invalid", "cannot read the team's directory %s: %w", dir, err)
	}
	return origin, nil
}

const codeTeamUnconfirmed = "team_unconfirmed"

// accept reads a directory after what this computer has accepted of the team, and stores the result.
func accept(ctx context.Context, dirs operator.Dirs, id, dir, admin string) (*teamdir.Accepted, error) {
	state, err := dirs.TeamState(id)
	if err != nil {
		return nil, err
	}
	var accepted teamdir.Accepted
	err = durable.UpdateJSON(ctx, filepath.Join(state, acceptedFile), &accepted, func() error {
		previous := &accepted
		if accepted.View.ListDigest == "" {
			previous = teamdir.Unconfirmed(admin)
		}
		next, err := teamdir.Read(dir, previous)
		if errors.Is(err, teamdir.ErrNotConfirmed) || err == nil && next.View.List.Team != id {
			return unconfirmedTeam(dir, admin)
		}
		if err != nil {
			return err
		}
		accepted = *next
		return writeDerived(state, next)
	})
	return &accepted, err
}

func unconfirmedTeam(dir, admin string) error {
	if admin == "" {
		return fault.New(fault.NeedPerson, codeTeamUnconfirmed, "this computer has not confirmed the team in %s", dir).
			WithHint("get the fingerprint that fleet team status shows an administrator, and give it with --team-admin or FLEET_TEAM_ADMIN")
	}
	return fault.New(fault.Refused, "team_admin_mismatch", "the key %s has signed no list of members in %s", admin, dir).
		WithHint("update your copy of the directory, and compare the fingerprint with that in an administrator's fleet team status")
}

// writeDerived writes what commands read. The view comes last, because its stamp says that the rest is current.
func writeDerived(state string, a *teamdir.Accepted) error {
	if err := writeState(state, hostkey.TeamPinsFile, teamPins(a.Live())); err != nil {
		return err
	}
	if err := writeState(state, operator.TeamMachinesFile, a.All()); err != nil {
		return err
	}
	return writeState(state, operator.TeamViewFile, a.View)
}

func writeState[T any](dir, name string, value T) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, name), text, 0o600)
}

// teamPins returns each pin of the machines once.
func teamPins(machines []teamdir.Machine) []hostkey.Entry {
	var entries []hostkey.Entry
	seen := map[teamdir.Pin]bool{}
	for _, m := range machines {
		for _, pin := range m.Pins {
			key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(pin.Key))
			if err != nil || seen[pin] { // a removed pin has no key
				continue
			}
			seen[pin] = true
			entries = append(entries, hostkey.Entry{Name: pin.Host, Chain: pin.Via, Keys: []hostkey.Pin{hostkey.PinOf(key, hostkey.ByTeam)}})
		}
	}
	return entries
}
