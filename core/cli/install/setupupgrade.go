package install

import (
	"context"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/protocol/wire"
)

// upgradeWithoutLogin handles --upgrade for a server that this workstation did not set up. It does not log in.
func (s *setup) upgradeWithoutLogin(ctx context.Context, e *installenv.Env) error {
	if s.install.nameAndLabels.name != "" {
		return fault.Usagef("cannot use --name with a server that was not set up from this workstation").
			WithHint("upgrade without --name, then use fleet install")
	}

	installed, err := s.host.InspectPrograms(ctx, s.hostState)
	if err != nil {
		return err
	}

	s.savedProgress = &planehost.SetupRecord{PlaneURL: s.hostState.PlaneURL, DepotURL: installed.DepotURL}
	if err := s.checkURLsUnchanged(); err != nil {
		return err
	}

	return s.upgradeServer(ctx, e, installed)
}

// upgradeIfAgreed upgrades an existing server if the user asks or agrees, and otherwise points out that it is outdated.
func (s *setup) upgradeIfAgreed(ctx context.Context, e *installenv.Env) error {
	installed, err := s.host.InspectPrograms(ctx, s.hostState)
	switch {
	case s.upgrade && err != nil:
		return err
	case s.upgrade:
		return s.upgradeServer(ctx, e, installed)
	case err != nil, !artifact.IsNewerVersion(s.call.Version, installed.PlanedVersion): // the rest of the setup does not need the version
		return nil
	}

	s.call.Notef("the server runs %s, which is older than this fleet (%s)", installed.PlanedVersion, s.call.Version)
	if refusal := fault.Of(installed.CheckReplaceable()); refusal != nil {
		s.call.Notef("%s; %s", refusal.Msg, refusal.Hint)
		return nil
	}

	agreed, err := s.offerUpgrade(ctx)
	if err != nil {
		return err
	}
	if agreed {
		return s.upgradeServer(ctx, e, installed)
	}

	s.call.Notef("to upgrade it, run: %s", s.call.RerunCommand(command.WithFlag("upgrade")))
	return nil
}

// offerUpgrade asks only if the command was typed. --yes is not consent, because scripts pass it without expecting a restart.
func (s *setup) offerUpgrade(ctx context.Context) (bool, error) {
	if s.install.yes || !s.canPrompt() {
		return false, nil
	}
	terminal := command.OpenForegroundTerminal()
	if terminal == nil {
		return false, nil
	}
	defer terminal.Close()
	return s.call.Confirm(ctx, "Back up the server, upgrade it and restart its services (yes/no)? ")
}

func (s *setup) upgradeServer(ctx context.Context, e *installenv.Env, installed planehost.InstalledPrograms) error {
	if installed.RunsVersion(s.call.Version) {
		s.notef("the server already runs %s", s.call.Version)
		return nil
	}

	if err := installed.CheckReplaceable(); err != nil {
		return err
	}

	programs, err := s.serverArtifact(e)
	if err != nil {
		return err
	}

	version := programs.Manifest.Version
	if err := installed.CheckNotDowngrade(version); err != nil {
		return err
	}

	if installed.RunsVersion(version) {
		s.notef("the server already runs %s, the version of this workstation's server artifact", version)
		return nil
	}

	s.notef("uploading planed and depotd %s", version)
	if _, err := s.host.UploadPrograms(ctx, programs); err != nil {
		return err
	}

	if s.upgradeBackupPath, err = s.host.BackUpOnHost(ctx, installed); err != nil {
		return err
	}

	s.call.Notef("backed up the server to %s on the host", s.upgradeBackupPath)
	if err := s.host.Upgrade(ctx, installed, version); err != nil {
		if now, _ := s.host.InspectPrograms(ctx, s.hostState); now.RunsVersion(installed.PlanedVersion) { // without a response, fleet claims nothing
			s.call.Notef("the server is still running %s", installed.PlanedVersion)
		}
		return err
	}

	s.upgradedToVersion = version
	s.notef("upgraded the server to %s", version)
	return nil
}

// checkURLsUnchanged refuses to move a server that is in use.
func (s *setup) checkURLsUnchanged() error {
	r := s.savedProgress
	movesPlane := s.planeURL != "" && s.planeURL != r.PlaneURL
	movesDepot := s.depotURL != "" && s.depotURL != r.DepotURL
	if movesPlane || movesDepot {
		return fault.New(fault.Refused, wire.CodeConflict, "the host already has a plane at %s and a depot at %s, and they are in use", r.PlaneURL, r.DepotURL).
			WithHint("to move the plane with its machines, see: fleet help rotate url")
	}
	return nil
}
