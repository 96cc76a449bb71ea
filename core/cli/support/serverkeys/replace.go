package serverkeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/autobackup"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/rotation"
	"fleet.example/fleet/core/workstation/team"
)

const (
	// rotationTimeout is how long one run waits for the machines that are online.
	rotationTimeout = 10 * time.Minute
	// waitNoteInterval is the shortest time between two messages about what a rotation waits for.
	waitNoteInterval = 20 * time.Second
	// maxKeySteps ends a run whose steps have no effect. A complete one has 13.
	maxKeySteps = 40
)

// ReplaceKeys runs the steps that the server still needs, makes a backup, and writes the invitations.
func (s *Server) ReplaceKeys(ctx context.Context, r *team.Incident) error {
	for range maxKeySteps {
		step, absent, err := s.nextStep(ctx, r)
		if err != nil {
			return err
		}
		if step == planehost.KeysAreNew {
			return errors.Join(s.backUp(ctx, r), s.writeInvitations(ctx, r))
		}

		s.env.Call.Notef("%s", step)
		if err := s.runStep(ctx, r, step, absent); err != nil {
			return err
		}
	}
	return errors.New("the server's keys do not change, although its commands succeed")
}

// nextStep also returns the IDs of the machines that are not online.
func (s *Server) nextStep(ctx context.Context, r *team.Incident) (step planehost.KeyStep, absent []string, err error) {
	if s.Keys, err = s.InspectKeys(ctx, s.planed); err != nil {
		return "", nil, err
	}
	if err := s.Refusal(); err != nil {
		return "", nil, err
	}

	err = teamautosave.WithCurrentState(s.env.Call.Call, func(c *factory.Call) error {
		p, client, err := c.Factory.ConnectPlane()
		if err != nil {
			return err
		}
		if s.Keys.GateVersion, err = gateVersion(ctx, client); err != nil {
			return err
		}

		step = r.NextKeyStep(s.Keys, s.knownKeys(c, p, r))
		for _, presence := range []string{wire.Absent, wire.Never} {
			machines, _ := client.MachineNamesAndIDs(ctx, wire.MachineFilter{Presence: presence}) // the rotation then waits for them
			for _, m := range machines {
				absent = append(absent, m.ID)
			}
		}
		return nil
	})
	return step, absent[:min(len(absent), rotation.MaxSkipped)], err
}

func (s *Server) knownKeys(c *factory.Call, p *localstate.Plane, r *team.Incident) planehost.WorkstationKeys {
	key, _ := planehost.ReadRecoveryKey(s.KeysDir(r))
	depot, _ := c.Factory.DepotLocation()
	teamKnowsRoot := p.Team() == nil || p.Team().Settings == nil || p.Team().Settings.PlaneCAPin == s.Keys.RootPin
	return planehost.WorkstationKeys{
		Recipient:     key.AgeRecipient,
		KnowsRoot:     teamKnowsRoot && p.RootsMatchPin(s.Keys.RootPin),
		KnowsDepotPin: depot == nil || depot.URL != s.DepotURL || depot.Pin == s.Keys.DepotPin,
	}
}

func (s *Server) runStep(ctx context.Context, r *team.Incident, step planehost.KeyStep, absent []string) error {
	if step == planehost.MoveRecoveryKey || step == planehost.MoveRootKey {
		plane := planehost.SetupRecord{ID: r.ID, PlaneURL: s.PlaneURL, DepotURL: s.DepotURL, CAPin: s.Keys.RootPin, KeysDir: s.KeysDir(r)}
		if err := planehost.AdoptKeysDir(s.stateDir, plane.KeysDir, plane); err != nil {
			return err
		}
	}
	if err := s.RunKeyStep(ctx, s.planed, step, s.Keys, s.KeysDir(r)); err != nil {
		return err
	}

	switch step {
	case planehost.RotateToNext, planehost.FollowRoot:
		request := rotation.Request{Kind: wire.MaterialTrust, To: cmp.Or(s.Keys.NextRootPin, s.Keys.RootPin)}
		if step == planehost.RotateToNext && !s.Keys.HasFinalKey { // the interim root certifies the old intermediate
			request.Skip = absent
		}
		return s.rotate(ctx, request)
	case planehost.FollowDepot:
		location := depot.Location{URL: s.DepotURL, Pin: s.Keys.DepotPin}
		return teamautosave.RunStepQuietly(ctx, s.env.Call, func(c *factory.Call) error { return s.operations.UseDepot(ctx, c, location) })
	case planehost.RotateGate:
		return s.rotate(ctx, rotation.Request{Kind: wire.MaterialGate, SkipsStraggler: rotation.IsAbsentMachine})
	}
	return nil
}

func (s *Server) rotate(ctx context.Context, request rotation.Request) error {
	request.Timeout = rotationTimeout
	return teamautosave.RunStep(ctx, s.env.Call, func(c *factory.Call) error {
		p, client, err := c.Factory.ConnectPlane()
		if err != nil {
			return err
		}

		deps := factory.RotationDeps(c, p, client, "")
		deps.OnProgress = waitPrinter(c)
		deps.CommandConfirming = func(urls []string) string {
			words := []string{"fleet", "rotate", "ca", "--to", request.To}
			for _, url := range urls {
				words = append(words, "--also", url)
			}
			return command.Quote(words...)
		}

		_, err = rotation.Run(ctx, deps, request)
		return err
	})
}

// waitPrinter returns a rotation.Deps.OnProgress that says what a slow rotation is waiting for, and again when that changes.
func waitPrinter(c *factory.Call) func(wire.MaterialRotation) error {
	var last string
	lastAt := time.Now()
	return func(r wire.MaterialRotation) error {
		if wait := rotation.DescribeWait(r); wait != last && time.Since(lastAt) >= waitNoteInterval {
			c.Notef("  %s", wait)
			last = wait
			lastAt = time.Now()
		}
		return nil
	}
}

func (s *Server) backUp(ctx context.Context, r *team.Incident) error {
	s.env.Call.Notef("backing up the server")
	if _, err := s.RunNightlyBackup(ctx, s.planed); err != nil {
		return fmt.Errorf("cannot back up the server: %w", err)
	}
	if !localstate.Exists(s.KeysDir(r)) { // another administrator has the keys
		return nil
	}

	return teamautosave.WithCurrentState(s.env.Call.Call, func(c *factory.Call) error {
		p, client, err := c.Factory.ConnectPlane()
		if err != nil {
			return err
		}

		latest, err := autobackup.CopyNow(ctx, c, p, client)
		if err == nil {
			c.Notef("copied the server's backup to %s", latest.Path)
		}
		return err
	})
}

// writeInvitations gives every other member a file with the new pins. They cannot spread by themselves, because a member who has
// not seen the removal cannot tell which administrator is honest.
func (s *Server) writeInvitations(ctx context.Context, r *team.Incident) error {
	return teamautosave.WithCurrentState(s.env.Call.Call, func(c *factory.Call) error {
		p, err := c.Factory.Plane()
		if err != nil || p.Team() == nil {
			return err
		}

		dir := filepath.Join(s.KeysDir(r), "invitations")
		me, _ := p.Team().KeyHolder(p.Login().KeyFingerprint())
		for _, member := range p.Team().People {
			file := filepath.Join(dir, member.Name+".invite")
			isMe := me != nil && me.Name == member.Name
			if localstate.Exists(file) || isMe {
				continue
			}
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return err
			}

			err := teamautosave.RunStepQuietly(ctx, c, func(c *factory.Call) error { return s.operations.WriteInvitation(ctx, c, member.Name, file) })
			switch {
			case err == nil, localstate.Exists(file):
			case fault.Of(err).ExitStatus == fault.Refused: // a locked user must not cut off the others
				s.uninvited.Add(team.FollowUpf(team.Broken, "%s got no invitation: %s", member.Name, err))
			default:
				return err
			}
		}
		return nil
	})
}

// FollowUps returns what the user must do after ReplaceKeys.
func (s *Server) FollowUps(r *team.Incident) team.FollowUps {
	dir := s.KeysDir(r)
	tasks := slices.Clone(s.uninvited)
	if localstate.Exists(filepath.Join(dir, "root.key")) {
		tasks.Add(team.FollowUpf(team.Routine, "Copy the new keys in %s into your password manager.", dir))
	}
	if localstate.Exists(filepath.Join(dir, "invitations")) {
		tasks.Add(team.FollowUpf(team.Broken, "Deliver the files in %s/invitations. A colleague runs", dir).WithCommand("fleet login --invite-file FILE"))
	}

	return append(tasks,
		team.FollowUpf(team.Broken, "Give everyone else, and jobs with a token, the plane's new pin: %s", s.Keys.RootPin),
		team.FollowUpf(team.Broken, "Orders from before now cannot reach the depot, so cancel and retry any that still wait").WithCommand("fleet order ls"),
		team.FollowUpf(team.Broken, "Rebuild your bundles and images").WithCommand("fleet artifact bundle, fleet image build NAME"),
		team.FollowUpf(team.Routine, "Change any notification secrets, and run on the server").WithCommand("sudo planed setup --webhook-file FILE"),
		team.FollowUpf(team.Routine, "In 30 days, when no machine falls back to an old root, run").WithCommand("fleet rotate --all"))
}
