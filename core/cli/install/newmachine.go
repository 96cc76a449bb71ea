package install

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/releasecmd"
	teamcli "fleet.example/fleet/core/cli/team"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

const replaceHelp = `When you swap hardware, --replace gives the new machine the name and labels of an existing one,
and therefore its releases. The old machine loses them and receives no further versions. fleet
renames it and prints the command to delete it.`

// newMachine is the name and the labels of a machine that admit or approve is about to add.
type newMachine struct {
	name           string
	labels         map[string]string
	replacedID     string   // the ID of the machine that it replaces, or ""
	movedLabelKeys []string // the keys of the labels that the old machine loses

	replacedAgent wire.MachineAgent // as the old machine last reported it
}

func (n newMachine) describe() string {
	if n.replacedID == "" {
		return n.name
	}
	return n.name + ", in place of " + n.replacedID
}

// planNewMachine checks a new machine's name and works out its labels, without changing anything. Without "replace", the
// name must be free. With it, exactly one machine must have the name.
func planNewMachine(ctx context.Context, plane keyring.TouchAdmitter, name string, labels map[string]string, replace bool) (newMachine, error) {
	taken := planeops.Namesakes(ctx, plane.Client, nil, "", name)
	if replace && len(taken) == 0 {
		taken = findHalfReplaced(ctx, plane, name)
	}

	switch {
	case !replace && len(taken) == 0:
		return newMachine{name: name, labels: labels}, cmp.Or(checkNameAndLabels(name, labels), checkNameFreeInTeam(plane.Plane, name))
	case !replace && taken[0].Admission != nil && taken[0].Admission.Expired:
		return newMachine{}, fault.New(fault.Refused, localstate.CodeNameTaken, "%s", taken[0]).
			WithHint("its admission has expired; add --replace, which keeps its labels")
	case !replace && taken[0].Admission != nil:
		return newMachine{}, fault.New(fault.Refused, localstate.CodeNameTaken, "%s", taken[0]).
			WithHint("its admission is unused; if the file is lost, add --replace to keep its labels, or revoke it and start over: fleet delete %s",
				command.Quote(taken[0].ID))
	case !replace:
		return newMachine{}, fault.New(fault.Refused, localstate.CodeNameTaken, "%s", taken[0]).
			WithHint("choose another name, or use --replace for new hardware")
	case len(taken) > 1:
		return newMachine{}, fault.New(fault.Refused, "ambiguous", "%d machines are named %s", len(taken), name).WithHint("first rename or delete all but one")
	case len(taken) == 0:
		if _, err := plane.Whoami(ctx); err != nil { // Namesakes hides a failure
			return newMachine{}, err
		}
		return newMachine{}, fault.New(fault.NotFound, wire.CodeNotFound, "cannot replace %s: no machine has that name", name).
			WithHint("fleet ls lists the machines")
	case taken[0].Admission != nil && len(findHalfReplaced(ctx, plane, name)) > 0: // the labels are still with the machine before it
		return newMachine{}, fault.New(fault.Refused, localstate.CodeNameTaken, "an interrupted replacement left an unused admission named %s", name).
			WithHint("revoke it, then run this command again: fleet delete %s", command.Quote(taken[0].ID))
	}

	if taken[0].Admission != nil && !taken[0].Admission.Expired {
		plane.Call.Notef("warning: the unused admission of the old %s stays valid; to revoke it: fleet delete %s", name, command.Quote(taken[0].ID))
	}

	inherited, err := inheritedLabels(plane.Plane, taken[0].Machine, name, plane.Call.Notef)
	if err != nil {
		return newMachine{}, err
	}

	moved := slices.DeleteFunc(slices.Sorted(maps.Keys(inherited)), isCheckInTimingLabel)
	maps.Copy(inherited, labels)
	return newMachine{name, inherited, taken[0].ID, moved, taken[0].Agent}, checkNameAndLabels(name, inherited)
}

// checkNameFreeInTeam checks a name that no machine has at the plane. If the team has it, a restore may have lost that machine.
func checkNameFreeInTeam(p *localstate.Plane, name string) error {
	err := p.TeamEntries().CheckNameIsFree("", name)
	if fault.CodeOf(err) != localstate.CodeNameTaken {
		return err
	}
	taken := fault.Of(err)
	steps := taken.Steps()
	return taken.WithSteps(team.ReadmitStep(name)).AddSteps(steps...)
}

// findHalfReplaced returns the machine that an interrupted replacement has renamed, and that still has its labels.
func findHalfReplaced(ctx context.Context, plane keyring.TouchAdmitter, name string) (found []planeops.Namesake) {
	list, _ := plane.Machines(ctx, wire.MachineFilter{Names: "old-*"}) // the caller then finds none to replace
	for _, m := range list.Machines {
		_, retired := m.Labels[naming.ReplacedByLabel]
		wasRenamed := wire.IsMachineID(m.ID) && strings.HasSuffix(m.Name, "-"+name) && m.Name == nameForReplacedMachine(name, m.ID)
		if wasRenamed && !retired {
			found = append(found, planeops.Namesake{Machine: m})
		}
	}
	return found
}

// isCheckInTimingLabel reports whether a label controls a machine's check-in interval or allowed silence. A replaced machine keeps
// those labels, because it may still be running.
func isCheckInTimingLabel(key string) bool {
	return key == naming.CheckInIntervalLabel || key == naming.SilenceLabel
}

// inheritedLabels returns the labels that a replacement takes over from the old machine, omitting those about the old
// hardware. The user will sign them, so in a team they come from the signed entry and never from the plane (R48).
func inheritedLabels(p *localstate.Plane, old wire.Machine, name string, notef func(string, ...any)) (map[string]string, error) {
	known, err := p.MachineKeys().AudienceKey(old.ID)
	if err != nil {
		return nil, err
	}

	// A restored plane can lack the name that an earlier replacement has given the machine.
	if !wire.IsMachineID(old.ID) || !slices.Contains([]string{"", old.Name, name, nameForReplacedMachine(name, old.ID)}, known.MachineName) {
		return nil, fault.New(fault.Refused, "renamed",
			"the machine %q is named %s at the plane, but this workstation knows it as %q", old.ID, old.Name, known.MachineName).
			WithHint("if a colleague renamed it, pull the team's directory")
	}

	labels := map[string]string{}
	maps.Copy(labels, old.Labels)
	if p.Team().Mode().HasChain() {
		entry, err := p.TeamEntries().Get(old.ID)
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(labels, func(key, value string) bool { return entry.Labels[key] == value })
		if len(labels) > 0 {
			notef("the new %s does not inherit these labels, because the team has not signed them: %s", old.Name, phrase.FormatPairs(labels))
		}
		clear(labels)
		maps.Copy(labels, entry.Labels)
	}

	delete(labels, labelSerial)
	delete(labels, naming.UnconfirmedLabel)
	delete(labels, naming.ReplacedByLabel)
	inheritFrozenVersions(labels, old, notef)
	return labels, nil
}

// inheritFrozenVersions makes a replacement stay frozen at the release versions that the old machine reported. Nobody
// signed that report, so it prints the versions for the user to see. At worst, a false report picks another good
// version that already selects the new machine.
func inheritFrozenVersions(labels map[string]string, old wire.Machine, notef func(string, ...any)) {
	releasestate.InheritFrozenVersions(labels, old.Releases)
	versions := map[string]string{}
	for key, version := range labels {
		if release, found := strings.CutPrefix(key, releasestate.FrozenAtPrefix); found {
			versions[release] = version
		}
	}

	if len(versions) > 0 {
		notef("the new %s stays frozen at the versions that the old one reported: %s", old.Name, phrase.FormatPairs(versions))
	} else if labels[releasestate.FreezeLabel] != "" {
		notef("warning: the old %s never reported a frozen version, so the new one gets the latest versions", old.Name)
	}
}

// admitAndReplace admits the new machine by calling "admit", which returns its ID, and retires the machine that it replaces.
//
// It renames the old machine first, so that a user without permission fails before anything is admitted, and restores
// the name if "admit" fails. The old machine loses its labels only after the new one has them.
func (n newMachine) admitAndReplace(ctx context.Context, plane keyring.TouchAdmitter, admit func() (string, error)) (string, error) {
	if n.replacedID == "" {
		return admit()
	}

	aside := nameForReplacedMachine(n.name, n.replacedID)
	_, err := planeops.Rename(ctx, plane.Plane, plane.Client, n.replacedID, aside)
	if err != nil && fault.Of(err).ExitStatus == fault.NotFound { // someone has deleted it since an interrupted approval
		return admit()
	}
	if err != nil {
		return "", fmt.Errorf("cannot rename the old %s: %w", n.name, err)
	}

	id, err := admit()
	if err == nil {
		n.removeOldMachineLabels(ctx, plane)
		plane.Call.Notef("the old %s is now named %s; to delete it, run: fleet delete %s", n.name, aside, n.replacedID)
		if n.replacedAgent.Version != "" { // an unused admission has no host
			warnOfTeamKeysLeft(plane.Plane, n.replacedID, linkOf(plane.Plane, n.replacedID), plane.Call.Notef)
		}
		n.warnOfKeysLimitedToOld(plane)
	} else if _, undoErr := planeops.Rename(context.WithoutCancel(ctx), plane.Plane, plane.Client, n.replacedID, n.name); undoErr != nil {
		plane.Call.Notef("the old machine is now named %s; to undo that, run: fleet rename %s %s", aside, n.replacedID, n.name)
	}

	return id, err
}

// warnOfKeysLimitedToOld names the keys that --on has limited to the old machine. Their rights do not move to the new one.
func (n newMachine) warnOfKeysLimitedToOld(plane keyring.TouchAdmitter) {
	audienceKey, err := plane.Plane.MachineKeys().AudienceKey(n.replacedID)
	if err != nil || audienceKey.Value == "" || plane.Plane.Team() == nil {
		return
	}

	machines, err := factory.CallOf(plane.Call).Factory.Dirs.AcceptedTeamMachines(plane.Plane.Team())
	if err != nil {
		return
	}

	// The directory may not have this command's changes yet.
	machines = slices.DeleteFunc(slices.Clone(machines), func(m teamdir.Machine) bool { return m.ID == n.replacedID })
	machines = append(machines, teamdir.Machine{ID: n.replacedID, Name: n.name, AudienceKey: audienceKey.Value})
	for _, key := range plane.Plane.Team().MemberList.Keys() {
		if key.Limits != nil && len(key.Limits.OnMachineTags) > 0 && key.IsValidOnMachine(audienceKey.Value) {
			plane.Call.Notef("the permissions of %s on %s do not carry over to the new machine; once it has joined, an administrator can grant them: %s",
				key.Comment, n.name, team.RegrantCommand(key.Comment, key.Signer, machines))
		}
	}
}

// removeOldMachineLabels takes the old machine out of selections by label, and out of all releases. The new machine is
// admitted, so a failure is only a warning.
func (n newMachine) removeOldMachineLabels(ctx context.Context, plane keyring.TouchAdmitter) {
	req := wire.LabelRequest{Set: map[string]string{naming.ReplacedByLabel: n.name}, RemoveKeys: n.movedLabelKeys}
	changes := []string{naming.ReplacedByLabel + "=" + n.name}
	for _, key := range n.movedLabelKeys {
		changes = append(changes, key+"-")
	}

	err := plane.Plane.TeamChangeQueue().QueueLabels(n.replacedID, req) // releases follow the team's entry, so change that first
	if err == nil {
		_, err = plane.UpdateLabels(ctx, n.replacedID, req)
	}
	if err != nil {
		plane.Call.Notef("cannot remove the labels from the old %s: %s; run: fleet label %s %s", n.name, fault.Of(err).Msg, n.replacedID, command.Quote(changes...))
	}
}

// nameForReplacedMachine returns the name for a replaced machine. The name comes last, so that a pattern such as kiosk-* no
// longer matches.
func nameForReplacedMachine(name, id string) string {
	aside := naming.ReplacedNamePrefix(id) + name
	if checkNameAndLabels(aside, nil) != nil {
		return "old-" + id
	}
	return aside
}

// queueMemberListAndReleases queues orders that give new machines the team's current member list, and then their releases. A
// failure is only a warning.
func queueMemberListAndReleases(ctx context.Context, plane keyring.TouchAdmitter, catchUp *releasecmd.CatchUp, machines []lookup.Machine) {
	if len(machines) == 0 {
		return
	}

	ids := make([]string, len(machines))
	for i, m := range machines {
		ids[i] = m.ID
		catchUp.AddMachine(m.ID)
	}

	if err := teamcli.QueueListsForNewMachines(ctx, factory.CallOf(plane.Call), plane.Plane, machines); err != nil {
		plane.Call.Notef("%s; a machine may have only the member list from its bundle; once it is reachable, run: fleet team sync %s",
			fault.Of(err).Msg, strings.Join(ids, " "))
	}
	catchUp.QueueOrders(ctx, factory.CallOf(plane.Call), reach.OverLinks())
}
