package install

import (
	"context"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// An agent keeps the team's keys in its account's authorized_keys. Once its machine is deleted, no removal of a member reaches
// them. A replacement therefore removes the keys, or says how to.

// cleanUpFormerAccount handles the account of a machine that an install has replaced and deleted.
func (r machineReplacer) cleanUpFormerAccount(ctx context.Context, old planeops.Namesake, newID string, o install.Options, notef func(string, ...any)) {
	l := r.movesToRoot[hostAndJumpName(o)]
	if l.MachineID != old.ID {
		if !r.newAgentHasAccountOf(old.Link, newID) {
			warnOfTeamKeysLeft(r.plane, old.ID, old.Link, notef)
		}
		return
	}

	if r.plane.Team() != nil {
		r.removeTeamKeys(ctx, l, notef)
	}
	notef("its files remain in the account %s; %s", l.Account, remedy.Remove("to remove the old agent", l.UninstallCommand()[1:]...).Sentence())
}

// newAgentHasAccountOf reports whether the new machine is in the account of an old link, and so maintains the same keys.
func (r machineReplacer) newAgentHasAccountOf(old *localstate.Link, newID string) bool {
	l := linkOf(r.plane, newID)
	if l == nil || old == nil {
		return false
	}
	return l.Host == old.Host && l.Account == old.Account
}

func (r machineReplacer) removeTeamKeys(ctx context.Context, l localstate.Link, notef func(string, ...any)) {
	var doc *wire.InstallResult
	installer, err := r.env.Installer(r.plane, r.client)
	if err == nil {
		doc, err = installer.RemoveTeamKeys(ctx, l)
	}
	if err != nil {
		notef("warning: cannot remove the team's keys from authorized_keys of the account %s: %s", l.Account, fault.Of(err).Msg)
		notef("%s", removeKeysAdvice(l.UninstallCommand()))
		return
	}

	for _, step := range doc.Steps {
		switch {
		case step.Name != install.StepKeys:
		case step.Status == wire.StepSkipped:
			notef("warning: in the account %s, %s", l.Account, step.Detail)
		default:
			notef("%s", step.Detail)
		}
	}
}

// warnOfTeamKeysLeft says where a replaced machine has the team's keys, if it has any. The link can be nil.
func warnOfTeamKeysLeft(p *localstate.Plane, machineID string, l *localstate.Link, notef func(string, ...any)) {
	if !syncsAuthorizedKeys(p) {
		return
	}

	const warning = "warning: if the old machine's host is still in use, the team's keys stay in authorized_keys of %s"
	switch {
	case l == nil:
		notef(warning, "the account that ran its agent")
		notef("%s", removeKeysAdvice([]string{"fleet", "uninstall", "ACCOUNT@HOST", "--only-id", machineID}))
	case !l.UsesSudo(): // an agent that is reached through sudo writes no keys
		notef(warning, "the account "+l.Account)
		notef("%s", removeKeysAdvice(l.UninstallCommand()))
	}
}

func removeKeysAdvice(uninstall []string) string {
	return "fleet team rm does not reach the keys of a deleted machine; to remove them and the old agent, run: " +
		command.Quote(append(uninstall, "--ignore-missing")...)
}

// syncsAuthorizedKeys reports whether the user's team keeps its keys in authorized_keys.
func syncsAuthorizedKeys(p *localstate.Plane) bool {
	team := p.Team()
	if team == nil || team.Settings == nil {
		return false
	}
	return team.Settings.SyncAuthorizedKeys
}

// linkOf returns nil if this workstation has no link to the machine.
func linkOf(p *localstate.Plane, machineID string) *localstate.Link {
	for _, l := range planeops.LinksOrNil(p) {
		if l.MachineID == machineID {
			return &l
		}
	}
	return nil
}
