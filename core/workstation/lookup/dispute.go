package lookup

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
)

// A link stores the name that its machine had when it was linked, so that a compromised plane cannot redirect a command
// to another machine. But after a colleague renames machines, a name such as db-1 can mean one machine in the link and
// another at the plane. That is a dispute.
//
// The invariant: fleet never uses a name that it knows to be disputed. A command that contacts the plane anyway
// compares the two, and records any dispute. A command that needs only SSH asks the plane only if a dispute is
// recorded, or if the team's depot is down. An ID always works.

// CheckNameAgainstLinks returns an error if the plane resolved "word" to m by name, but a link uses that name for another
// machine.
func CheckNameAgainstLinks(ctx context.Context, p *localstate.Plane, client *planeclient.Client, word string, m wire.Machine) error {
	if m.Name != word {
		return nil
	}
	l, found, _ := p.Links().Find(word, true) // if the links are unreadable, no command can use the wrong one
	if !found {
		return nil
	}
	return checkAndRecordDispute(ctx, p, client, l, m.ID)
}

// CheckLinkNameAtPlane returns an error if the plane uses a link's name for another machine. If the plane gives no clear
// answer, for example because it is down, a previously recorded dispute still stands. If the plane answers and there is
// no conflict, that record is cleared.
func CheckLinkNameAtPlane(ctx context.Context, p *localstate.Plane, client *planeclient.Client, l localstate.Link) error {
	m, err := FindAtPlane(ctx, client, l.MachineName, true)
	isConclusive := isConclusiveLookup(err)
	if err == nil {
		if err := checkAndRecordDispute(ctx, p, client, l, m.ID); err != nil {
			return err
		}
	}

	d, recorded := recordedDispute(p, l)
	switch {
	case !recorded:
		return nil
	case isConclusive:
		return p.Links().UpdateNameDisputes(ctx, map[string]localstate.NameDispute{l.MachineName: {}})
	}

	return nameDisputeError(p, l.MachineName, d)
}

// checkAndRecordDispute checks a link against atPlane, the ID of the machine that has the link's name at the plane. If they differ
// and the linked machine still exists, it records the dispute and returns it as an error.
func checkAndRecordDispute(ctx context.Context, p *localstate.Plane, client *planeclient.Client, l localstate.Link, atPlane string) error {
	if atPlane == l.MachineID {
		return nil
	}
	if _, err := client.Machine(ctx, l.MachineID); err != nil && fault.Of(err).ExitStatus == fault.NotFound {
		return nil
	}
	d := localstate.NameDispute{LinkedMachineID: l.MachineID, MachineIDAtPlane: atPlane}
	p.Links().UpdateNameDisputes(ctx, map[string]localstate.NameDispute{l.MachineName: d}) // the command stops, even if the state is read-only
	return nameDisputeError(p, l.MachineName, d)
}

func recordedDispute(p *localstate.Plane, l localstate.Link) (localstate.NameDispute, bool) {
	all, _ := p.Links().NameDisputes() // a damaged file must not keep a user from the machines
	d := all[l.MachineName]
	return d, d.LinkedMachineID == l.MachineID
}

func nameDisputeError(p *localstate.Plane, name string, d localstate.NameDispute) *fault.Error {
	hint := "use the ID; to accept the plane's names, link the machines again:"
	links, _ := p.Links().All()
	for _, l := range links {
		if l.MachineID == d.LinkedMachineID || l.MachineID == d.MachineIDAtPlane {
			hint += "\nfleet host link " + printable.ShellCommand(append([]string{l.MachineID, l.Host}, l.SSHArgs...)...)
		}
	}

	if p.Team() != nil {
		hint = "update your copy of the team's directory; if that does not help, use the ID, and give each machine its name with fleet rename"
	}

	return fault.New(fault.Usage, "ambiguous",
		"%q is ambiguous: the plane uses this name for machine %s, but this workstation uses it for machine %s", name, d.MachineIDAtPlane, d.LinkedMachineID).
		WithHint("%s", hint)
}

// CheckRecordedDispute returns an error if a dispute about the link's name is recorded. It does not ask the plane.
func CheckRecordedDispute(p *localstate.Plane, l localstate.Link) error {
	if d, recorded := recordedDispute(p, l); recorded {
		return nameDisputeError(p, l.MachineName, d)
	}
	return nil
}

// CheckNameHasNotMoved asks the plane whether another machine has taken m's name, and records that as a dispute. It never returns
// the other machine, because the plane must not redirect a command (R56). isConclusive is false if the plane gave no answer.
func CheckNameHasNotMoved(ctx context.Context, p *localstate.Plane, client *planeclient.Client, name string, m Machine) (isConclusive bool, err error) {
	atPlane, err := FindAtPlane(ctx, client, name, true)
	if err != nil {
		return isConclusiveLookup(err), nil
	}
	if atPlane.ID == m.ID {
		return true, nil
	}

	d := localstate.NameDispute{LinkedMachineID: m.ID, MachineIDAtPlane: atPlane.ID}
	p.Links().UpdateNameDisputes(ctx, map[string]localstate.NameDispute{name: d}) // the command stops, even if the state is read-only
	return true, nameDisputeError(p, name, d).WithHint("fleet cannot reach the depot to confirm that the name has moved; until it can, use the machine's ID")
}

// isConclusiveLookup reports whether the result of FindAtPlane is an answer from the plane.
func isConclusiveLookup(err error) bool {
	return err == nil || fault.Of(err).ExitStatus == fault.NotFound || fault.Of(err).Code == "ambiguous"
}
