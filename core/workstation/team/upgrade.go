package team

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Upgrade implements fleet team upgrade. Afterward, older versions of fleet refuse the team, and the built-in depot, if
// there is one, distributes the directory.
//
// It first prints the members and entries that the administrator is about to sign, and stops if "agree" returns an
// error. If the team is already upgraded, it only finishes any interrupted cleanup.
func Upgrade(ctx context.Context, deps Deps, agree func() error) error {
	editor, err := openEditorAsMember(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if err := editor.RequireAdmin(); err != nil {
		return err
	}

	v := &editor.Accepted.View
	if v.Settings == nil {
		step := remedy.Fix("", "team", "save", "--all")
		if !v.Mode().HasChain() {
			step = remedy.Fix("restore " + teamdir.SettingsFile + " from the directory's history")
		}
		return fault.New(fault.Refused, "team_invalid", "the team's directory does not specify a plane").WithSteps(step)
	}
	if deps.PrefersGit && v.Mode().InDepot() {
		return fault.New(fault.Refused, wire.CodeConflict, "the team's directory is already stored in the depot, and --git cannot undo that")
	}

	carrier, err := chooseCarrier(ctx, deps, (*depot.Location)(v.Settings.Depot))
	if err != nil {
		return err
	}

	movesToDepot := carrier == teamlist.CarrierDepot && !v.Mode().InDepot()
	if movesToDepot || !v.Mode().IsUpgraded() {
		printUpgradePreview(deps, editor.Accepted)
		if carrier == teamlist.CarrierDepot {
			deps.Notef("After the upgrade, the directory is stored in the depot, and the team no longer needs git.")
		}
		if err := agree(); err != nil {
			return err
		}
		if err := editor.upgradeTo(carrier); err != nil {
			return err
		}
	}

	err = teamdir.RemoveOldFormatFiles(v.Dir)
	return editor.rereadAfterWrite(ctx, err)
}

// upgradeTo writes the member list that upgrades the team. It queues the existing files for upload first, so that an
// interruption cannot leave an upgraded team with files that never reach the depot.
func (e *Editor) upgradeTo(carrier teamlist.Carrier) error {
	if carrier == teamlist.CarrierDepot {
		e.BeforeWrite = e.outbox.Add
	}
	if carrier == teamlist.CarrierDepot && e.Accepted.View.Mode().HasChain() {
		if err := e.outbox.AddAllAcceptedFiles(e.Accepted); err != nil {
			return err
		}
	}
	return e.Writer.Upgrade(carrier)
}

func printUpgradePreview(s Printer, a *teamdir.AcceptedState) {
	v := &a.View
	s.Notef("The upgrade adopts member list %d, and you vouch for all of the following:", v.MemberList.SequenceNumber)
	for _, key := range v.MemberList.Keys() {
		s.Notef("  %s", describeKey(key))
	}

	for _, person := range v.People {
		for _, key := range person.Keys {
			if key.AddedWithFingerprint != "" {
				s.Notef("  %s %s: added with %s", person.Name, key.Fingerprint, key.AddedWithFingerprint)
			}
		}
	}

	s.Notef("  the plane %s (%s), signed by %s", v.Settings.PlaneURL, v.Settings.PlaneCAPin,
		cmp.Or(v.SignerName(a.Settings.SignerFingerprint), "an administrator"))
	if depot := v.Settings.Depot; depot != nil {
		s.Notef("  the depot %s (%s)", depot.URL, cmp.Or(depot.Bucket, depot.Pin))
	}

	for _, m := range a.LiveMachines() {
		route := "no link"
		if m.Link != nil {
			route = m.Link.Account + "@" + m.Link.Host
		}
		s.Notef("  the machine %s (%s), signed by %s", m.DisplayName(), route, v.SignerName(a.Machines[m.ID].SignerFingerprint))
	}

	for _, problem := range v.Problems {
		s.Notef("It drops the ignored file %s", problem)
	}
}
