package install

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/followups"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/serverkeys"
	teamcli "fleet.example/fleet/core/cli/team"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/team"
)

// runNewKeys is fleet setup --new-keys.
func (opts *setupOptions) runNewKeys(ctx context.Context, e *installenv.Env, c *factory.Call, request install.Options) error {
	s, err := teamcli.OpenServer(ctx, e, request, opts.install.yes)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := s.Refusal(); err != nil {
		return err
	}

	isOpenTheft := func(r *team.Incident) bool { return !r.IsFinished && r.Old != nil && r.Theft != nil }
	if i := slices.IndexFunc(s.Incidents, isOpenTheft); i >= 0 {
		r := s.Incidents[i]
		return fault.New(fault.Refused, wire.CodeConflict, "fleet team stolen is already replacing these keys").WithHint("to continue, run: %s",
			command.Quote("fleet", "team", "stolen", r.Theft.Member, "--since", r.Theft.SinceFlagValue(), "--server", request.Host))
	}

	r := s.Latest()
	if r == nil || r.IsFinished || r.Old == nil {
		r = team.NewIncident(nil)
		lines, err := s.Plan(ctx, r)
		if err != nil {
			return err
		}
		if err := serverkeys.ConfirmPlan(ctx, c, lines, opts.install.yes); err != nil {
			return err
		}
	}

	r.Command = c.RerunCommand()
	if err := s.Save(ctx, r); err != nil {
		return err
	}
	if err := s.ReplaceKeys(ctx, r); err != nil {
		return err
	}

	r.IsFinished = true
	if err := s.Save(ctx, r); err != nil {
		return err
	}

	tasks := append(s.FollowUps(r).ByUrgency(), teamcli.RecoveryFollowUps(c, true)...)
	followups.Print(c.Call, "The server has new keys. What is left for you:", tasks)
	return c.PrintResult(setupDoc{Schema: schemaSetup, PlaneURL: s.PlaneURL, DepotURL: s.DepotURL, KeysDir: s.KeysDir(r)}, nil, nil)
}
