package team

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// ListChangeOutcome holds the side effects of a new member list.
type ListChangeOutcome struct {
	UnlinkedMachines []string // their names; they have lost the links and pins that a distrusted key set
	RevokedAdminKey  bool     // an administrator's key was removed or demoted
}

// FollowUps returns the tasks for the member "self". v is the team as it is now.
func (o ListChangeOutcome) FollowUps(v *teamdir.View, self string) (tasks FollowUps) {
	if len(o.UnlinkedMachines) > 0 {
		tasks.Add(FollowUpf(Broken, "removed the links and pins that were set with the key; add each again with fleet trust and fleet host link: %s",
			strings.Join(o.UnlinkedMachines, ", ")))
	}
	if o.RevokedAdminKey {
		tasks.Add(newPinFollowUp(v, self))
	}
	return tasks
}

// newPinFollowUp says who needs the new pin after an administrator's key was removed or demoted. A fresh workstation or job that starts
// from an older pin still sees that key as an administrator, and would accept a member list forged with it.
func newPinFollowUp(v *teamdir.View, self string) FollowUp {
	task := FollowUpf(AccessRemains, "Earlier pins still trust the former administrator's key. The new pin is %s", v.Chain.CurrentListPin)
	for _, person := range v.People {
		switch {
		case len(person.ReaderAgeKeys) > 0, person.Name == self:
		case slices.ContainsFunc(person.Keys, func(k teamdir.Key) bool { return k.Limited }):
			task = task.WithDetails(person.Name + " has an earlier pin in an invitation or in FLEET_TEAM_PIN; for a new invitation: " + InviteCommand(person.Name))
		case v.Mode().InDepot():
			task = task.WithDetails(person.Name + " has no workstation in the team yet and needs a new invitation: " + InviteCommand(person.Name))
		default:
			task = task.WithDetails(person.Name + " has no workstation in the team yet: send them the pin for fleet team use --team-pin")
		}
	}
	return task
}

// RemovalOutcome holds the side effects of removing keys from the member list.
type RemovalOutcome struct {
	ListChangeOutcome
	Losses Losses
	// ExposedImages names the disk images that a distrusted member built. An attacker who took such a file can still request to join.
	ExposedImages []string

	member, signer string
}

// FollowUps returns the tasks for the administrator who removed the keys. v is the team as it is now.
func (o RemovalOutcome) FollowUps(v *teamdir.View) FollowUps {
	return slices.Concat(o.ListChangeOutcome.FollowUps(v, o.signer), o.Losses.FollowUps(v, o.member), o.ImageFollowUps())
}

// ImageFollowUps returns a task for each of the ExposedImages.
func (o RemovalOutcome) ImageFollowUps() (tasks FollowUps) {
	for _, image := range o.ExposedImages {
		tasks.Add(FollowUpf(AccessRemains, "%s built the image %s; if the image file was still on a stolen workstation, run", o.member, image).
			WithCommand(printable.ShellCommand("fleet", "image", "retire", image)))
	}
	return tasks
}
