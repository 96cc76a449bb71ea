package localstate

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Membership has the person's choice of a team, and how this computer follows it.
type Membership struct{ plane *Plane }

// Membership returns that part of the plane's state.
func (p *Plane) Membership() Membership { return Membership{p} }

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

// Choice returns the person's decisions. They are empty if the plane has no team.
func (s Membership) Choice() (choice TeamChoice, err error) {
	err = durable.ReadJSON(s.plane.file(teamChoiceFile), &choice)
	return choice, err
}

// AwaitsConfirmation reports whether the team's link of a machine runs a program that the person has not confirmed.
func (s Membership) AwaitsConfirmation(machine string) bool {
	choice, _ := s.Choice() // the answer only improves a hint
	return slices.Contains(choice.Unconfirmed, machine)
}

// ChangeChoice changes the person's decisions. The next Apply applies the team's machines again.
func (s Membership) ChangeChoice(ctx context.Context, change func(*TeamChoice)) error {
	var choice TeamChoice
	return s.plane.update(ctx, teamChoiceFile, &choice, func() error {
		change(&choice)
		choice.Applied = ""
		return nil
	})
}

// Apply makes v the plane's team, and brings the links and addresses up to date with it.
func (s Membership) Apply(ctx context.Context, d Dirs, v *teamdir.View) error {
	s.plane.team.view = v
	teams, err := d.stateFile(TeamsDir)
	if err != nil {
		return err
	}
	s.plane.team.mu.Lock()
	s.plane.team.state = filepath.Join(teams, v.List.Team)
	s.plane.team.inForce = nil
	s.plane.team.mu.Unlock()
	choice, err := s.Choice()
	if err == nil {
		err = s.noteForm(v)
	}
	if err != nil || choice.Applied == v.Revision {
		return err
	}
	machines, err := d.TeamMachines(v)
	if err != nil {
		return err
	}
	return s.plane.update(ctx, teamChoiceFile, &choice, func() error {
		choice.Team = v.List.Team
		choice.Applied = v.Revision
		choice.Unconfirmed = nil
		for _, m := range machines {
			if m.Link != nil && !choice.allows(m.Link) {
				choice.Unconfirmed = append(choice.Unconfirmed, m.ID)
			}
		}
		return s.plane.Entries().applyMachines(ctx, choice, machines)
	})
}

// noteForm keeps teamChainedFile true.
func (s Membership) noteForm(v *teamdir.View) error {
	switch file := s.plane.file(teamChainedFile); {
	case v.Mode().HasChain() == Exists(file):
		return nil
	case v.Mode().HasChain():
		return durable.WriteFile(file, nil, 0o600)
	default:
		return durable.Remove(file)
	}
}

// Forget removes the links and addresses that came from the team, and the person's decisions.
func (s Membership) Forget(ctx context.Context) error {
	if err := rmtree.Remove(s.plane.file(teamPendingDir)); err != nil {
		return err
	}
	if err := s.plane.Entries().applyMachines(ctx, TeamChoice{}, nil); err != nil {
		return err
	}
	return s.removeTeamFiles()
}

func (s Membership) removeTeamFiles() error {
	return errors.Join(durable.Remove(s.plane.file(teamChainedFile)), durable.Remove(s.plane.file(teamSharedFile)), durable.Remove(s.plane.file(teamChoiceFile)))
}

// ForgetKeepingMachines is like Forget, but makes the team's links, addresses and signing keys this computer's
// own. Their labels stay noted, so that the next team signs them. The team's files go last, so it can be repeated.
func (s Membership) ForgetKeepingMachines() error {
	shared, err := s.plane.Entries().sharedMachines()
	if err != nil {
		return err
	}
	for id, m := range shared {
		if err := s.keepMachine(id, m); err != nil {
			return err
		}
	}
	return s.removeTeamFiles()
}

// ReturnToMachines applies earlier entries of the team, for ForgetKeepingMachines.
func (s Membership) ReturnToMachines(ctx context.Context, machines []teamdir.Machine) error {
	var choice TeamChoice
	return s.plane.update(ctx, teamChoiceFile, &choice, func() error {
		choice.Applied = ""
		return s.plane.Entries().applyMachines(ctx, choice, machines)
	})
}

// keepMachine skips an unused admission, because the former team's members may have its file.
func (s Membership) keepMachine(id string, m sharedMachine) error {
	address, err := s.plane.Machines().Address(id)
	if err != nil || (address.Value == "" && m.Link == nil) {
		return err
	}
	if err := s.plane.Machines().writeAddress(id, address); err != nil {
		return err
	}
	key, err := s.plane.Machines().KeyRecord(id)
	if err == nil && key.Key != "" {
		err = s.plane.Machines().writeMachineKey(id, key)
	}
	if err != nil {
		return err
	}
	var labels []TeamChange
	for name, value := range m.Labels {
		if change := (TeamChange{Kind: ChangeLabel, Subject: id, Name: name, Value: value, On: true}); !s.plane.Changes().Has(change) {
			labels = append(labels, change)
		}
	}
	return s.plane.Changes().Note(labels...)
}

// copyTeam copies the team's files from the state under another URL of the plane.
func (s Membership) copyTeam(from *Plane) error {
	for _, name := range []string{teamSharedFile, teamChoiceFile} {
		b, err := durable.ReadPrivate(from.file(name), maxMoved)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil {
			err = durable.WriteFile(s.plane.file(name), b, 0o600)
		}
		if err != nil {
			return err
		}
	}
	changes, err := from.Changes().All()
	if err != nil {
		return err
	}
	return s.plane.Changes().Note(changes...)
}

// OrPull puts PullStep before the hint of an error, if the plane has a team that git brings to this computer.
func (s Membership) OrPull(f *fault.Error) *fault.Error {
	if s.plane.Team() == nil || s.FollowsDepot() {
		return f
	}
	return f.WithSteps(PullStep).AddSteps(f.Steps()...)
}

// FollowsDepot reports whether this computer gets its team's directory from the depot.
func (s Membership) FollowsDepot() bool {
	return s.plane.Team().Mode().InDepot() && Exists(filepath.Join(s.plane.team.state, TeamLedgerFile))
}
