package operator

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/teamdir"
)

// A plane's files that concern its team.
const (
	teamChoiceFile = "team.json"
	teamSharedFile = "team-machines.json"
	teamPendingDir = "team-pending"
	// teamChainedFile exists if the team has a chain of lists. The mux needs to know that, and reads no team.
	teamChainedFile = "team-chained"
)

// TeamChoice is what a person has decided about the team of a plane.
type TeamChoice struct {
	Team string `json:"team,omitempty"` // the team's ID
	Dir  string `json:"dir,omitempty"`  // empty if only --team has named the directory
	// SSHArgs are the person's own -i and -F for the team's links.
	SSHArgs []string `json:"ssh_args,omitempty"`
	// Allowed has the values of teamdir.Link.Choices that the person has confirmed.
	Allowed []string `json:"allowed,omitempty"`
	// Unconfirmed has the IDs of the machines whose link runs a program that is not allowed.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
	// Applied is the teamdir.View.Revision that the plane's links and addresses reflect.
	Applied string `json:"applied,omitempty"`
}

// planeTeam is the part of a Plane that concerns its team.
type planeTeam struct {
	view    *teamdir.View          // nil if the command uses no team
	changed *atomic.Pointer[Plane] // see Shared; nil outside a command
	state   string                 // the directory with what this computer has accepted of the team

	mu      sync.Mutex
	shared  map[string]sharedMachine // nil until it has been read
	byName  map[string][]string      // the IDs in "shared"; likewise
	inForce *teamlist.InForce        // likewise
}

// Team returns the plane's team, or nil.
func (p *Plane) Team() *teamdir.View { return p.team.view }

// TeamChoice returns the person's decisions. They are empty if the plane has no team.
func (p *Plane) TeamChoice() (choice TeamChoice, err error) {
	err = durable.ReadJSON(p.file(teamChoiceFile), &choice)
	return choice, err
}

// AwaitsConfirmation reports whether the team's link of a machine runs a program that the person has not confirmed.
func (p *Plane) AwaitsConfirmation(machine string) bool {
	choice, _ := p.TeamChoice() // the answer only improves a hint
	return slices.Contains(choice.Unconfirmed, machine)
}

// ChangeTeamChoice changes the person's decisions. The next ApplyTeam applies the team's machines again.
func (p *Plane) ChangeTeamChoice(ctx context.Context, change func(*TeamChoice)) error {
	var choice TeamChoice
	return p.update(ctx, teamChoiceFile, &choice, func() error {
		change(&choice)
		choice.Applied = ""
		return nil
	})
}

// ApplyTeam makes v the plane's team, and brings the links and addresses up to date with it.
func (p *Plane) ApplyTeam(ctx context.Context, d Dirs, v *teamdir.View) error {
	p.team.view = v
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return err
	}
	p.team.mu.Lock()
	p.team.state = filepath.Join(teams, v.List.Team)
	p.team.inForce = nil
	p.team.mu.Unlock()
	choice, err := p.TeamChoice()
	if err == nil {
		err = p.noteForm(v)
	}
	if err != nil || choice.Applied == v.Revision {
		return err
	}
	machines, err := d.TeamMachines(v)
	if err != nil {
		return err
	}
	return p.update(ctx, teamChoiceFile, &choice, func() error {
		choice.Team = v.List.Team
		choice.Applied = v.Revision
		choice.Unconfirmed = nil
		for _, m := range machines {
			if m.Link != nil && !choice.allows(m.Link) {
				choice.Unconfirmed = append(choice.Unconfirmed, m.ID)
			}
		}
		return p.applyMachines(ctx, choice, machines)
	})
}

// noteForm keeps teamChainedFile true.
func (p *Plane) noteForm(v *teamdir.View) error {
	switch file := p.file(teamChainedFile); {
	case v.Mode().HasChain() == Exists(file):
		return nil
	case v.Mode().HasChain():
		return durable.WriteFile(file, nil, 0o600)
	default:
		return durable.Remove(file)
	}
}

// ForgetTeam removes the links and addresses that came from the team, and the person's decisions.
func (p *Plane) ForgetTeam(ctx context.Context) error {
	if err := rmtree.Remove(p.file(teamPendingDir)); err != nil {
		return err
	}
	if err := p.applyMachines(ctx, TeamChoice{}, nil); err != nil {
		return err
	}
	return p.removeTeamFiles()
}

func (p *Plane) removeTeamFiles() error {
	return errors.Join(durable.Remove(p.file(teamChainedFile)), durable.Remove(p.file(teamSharedFile)), durable.Remove(p.file(teamChoiceFile)))
}

// ForgetTeamKeepingMachines is like ForgetTeam, but makes the team's links, addresses and signing keys this computer's
// own. Their labels stay noted, so that the next team signs them. The team's files go last, so it can be repeated.
func (p *Plane) ForgetTeamKeepingMachines() error {
	shared, err := p.sharedMachines()
	if err != nil {
		return err
	}
	for id, m := range shared {
		if err := p.keepMachine(id, m); err != nil {
			return err
		}
	}
	return p.removeTeamFiles()
}

// ReturnToMachines applies earlier entries of the team, for ForgetTeamKeepingMachines.
func (p *Plane) ReturnToMachines(ctx context.Context, machines []teamdir.Machine) error {
	var choice TeamChoice
	return p.update(ctx, teamChoiceFile, &choice, func() error {
		choice.Applied = ""
		return p.applyMachines(ctx, choice, machines)
	})
}

// keepMachine skips an unused admission, because the former team's members may have its file.
func (p *Plane) keepMachine(id string, m sharedMachine) error {
	address, err := p.Address(id)
	if err != nil || address.Value == "" && m.Link == nil {
		return err
	}
	if err := p.writeAddress(id, address); err != nil {
		return err
	}
	key, err := p.KeyRecord(id)
	if err == nil && key.Key != "" {
		err = p.writeMachineKey(id, key)
	}
	if err != nil {
		return err
	}
	var labels []TeamChange
	for name, value := range m.Labels {
		if change := (TeamChange{Kind: ChangeLabel, Subject: id, Name: name, Value: value, On: true}); !p.HasTeamChange(change) {
			labels = append(labels, change)
		}
	}
	return p.NoteForTeam(labels...)
}

// copyTeam copies the team's files from the state under another URL of the plane.
func (p *Plane) copyTeam(from *Plane) error {
	for _, name := range []string{teamSharedFile, teamChoiceFile} {
		b, err := durable.ReadPrivate(from.file(name), maxMoved)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil {
			err = durable.WriteFile(p.file(name), b, 0o600)
		}
		if err != nil {
			return err
		}
	}
	changes, err := from.TeamChanges()
	if err != nil {
		return err
	}
	return p.NoteForTeam(changes...)
}
