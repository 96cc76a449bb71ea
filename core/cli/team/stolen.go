package team

import (
	"context"
	"slices"
	"time"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/serverkeys"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

const schemaStolen = "fleet.stolen/v1"

// stolenDoc is the output of fleet team stolen.
type stolenDoc struct {
	Schema      string   `json:"schema"`
	MemberName  string   `json:"name"`     // the member whose keys were stolen
	Keys        []string `json:"keys"`     // the fingerprints of the removed keys
	IsFinished  bool     `json:"finished"` // true if every automatic step succeeded
	ManualSteps []string `json:"manual"`   // the instructions for what you must still do
}

type stolenOptions struct {
	team.Removal
	build         installenv.Build
	since, server string
	destination   installenv.DestinationOptions
	yes           bool
}

func stolenCommand(b installenv.Build) *command.Command {
	opts := &stolenOptions{build: b}
	return &command.Command{
		Name:      "stolen",
		ArgsUsage: "NAME",
		Summary:   "revoke everything that was on a member's stolen laptop",
		Help: `fleet shows its plan and asks once. It then removes the member everywhere, undoes what their keys
did since the theft, and removes the jobs and images that the laptop may have had.

Pass --server if the laptop could log in to the server, or had its keys or a backup. fleet then
removes the member's keys there, and replaces the server's as fleet setup --new-keys does.

While something waits, such as an offline machine, the exit code is 8. Any administrator can then
run the command again. After exit code 0, nothing from the laptop works, except what fleet lists.

If you are the only administrator, first recover the team and add a new key. Log in with it, and
name the stolen one with --key. fleet then cannot undo the changes to the team, so review them.`,
		MinArgs: 1, MaxArgs: 1,
		Positional: []*string{&opts.MemberName},
		Flags: slices.Concat(command.JSONFlags(false), command.Flags{
			command.String(&opts.since, "since", "", "a `TIME` before the theft: 2d, or 2026-01-31T08:00:00Z"),
			command.String(&opts.server, "server", "", "the server, as `USER@HOST` with sudo access"),
			command.String(&opts.Fingerprint, "key", "", "remove only the key with this `FINGERPRINT`"),
			command.Bool(&opts.yes, "yes", "accept the plan; allow sending your sudo password to the server"),
		}, opts.destination.Flags()),
		IsResumable: true,
		Run:         factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

// theftRun is one run of the command. Its record, a team.Incident, lets another run continue it.
type theftRun struct {
	build    installenv.Build
	call     *factory.Call
	server   *serverkeys.Server // nil without --server
	record   *team.Incident
	stateDir string
	planeURL string

	review     *team.Review    // of the removal that is still to come
	shownLines map[string]bool // of the reviews that the user has seen

	// The steps leave these for the closing list.
	followUps        team.FollowUps
	staleAccess      team.FollowUps // from the latest check
	unlinkedMachines []string
	hasRevoked       bool // all steps of this run have succeeded
}

func (opts *stolenOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) (err error) {
	if opts.since == "" {
		return fault.Usagef("--since is missing").WithSteps(remedy.Fix("name a time before the theft, as in --since 2d"))
	}
	if opts.StolenAt, err = planeops.ParseSince(opts.since, time.Now()); err != nil {
		return err
	}
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	t := &theftRun{build: opts.build, call: c, planeURL: p.URL(), shownLines: map[string]bool{}}
	if t.stateDir, err = e.Dirs.State(); err != nil {
		return err
	}
	if opts.server != "" {
		request := install.Options{Host: opts.server, SSHFlags: opts.destination.SSH.WithAbsolutePaths()}
		if request.HostKeyConfirmation, err = opts.destination.HostKeyConfirmation(c.Call); err != nil {
			return err
		}
		if t.server, err = OpenServer(ctx, e, request, opts.yes); err != nil {
			return err
		}
		defer t.server.Close()
	}

	if err := t.continueOrPlan(ctx, p, opts); err != nil {
		return err
	}
	return t.report(t.revoke(ctx))
}

// continueOrPlan sets the record, and saves it.
func (t *theftRun) continueOrPlan(ctx context.Context, p *localstate.Plane, opts *stolenOptions) (err error) {
	facts := team.TheftFacts{Team: p.Team(), Removal: opts.Removal}
	if facts.Local, err = team.LoadIncidents(t.stateDir, t.planeURL); err != nil {
		return err
	}
	if t.server != nil {
		facts.HasServer = true
		facts.CanReplaceKeys = t.server.Refusal() == nil
		facts.OnServer = t.server.Incidents
	}

	response := team.ChooseResponse(facts)
	deps := factory.TeamDeps(t.call, p, "")
	deps.IsBrief = t.isBrief()
	t.record = response.Incident
	switch response.Kind {
	case team.NeedServer:
		return fault.Usagef("the server's keys are still being replaced").WithSteps(t.continueStep())
	case team.AskWhichTheft:
		return t.errWhichTheft(opts.MemberName, response)
	case team.PlanServer:
		t.record = t.record.Reopened()
	case team.PlanNewTheft:
		theft, review, err := team.PlanTheft(ctx, deps, opts.Removal)
		if err != nil {
			return err
		}
		t.record = team.NewIncident(theft)
		t.review = review
	}

	t.record.AddLossesFrom(facts.Local)
	theft := t.record.Theft
	if opts.StolenAt.Before(theft.Since) { // the theft was earlier than it seemed
		theft.Since = opts.StolenAt
		theft.HasNoHistory = theft.HasNoHistory || !t.isStillMember()
	}
	if response.Kind != team.PlanNewTheft {
		t.review, _ = theft.Replan(ctx, deps) // the removal reports the cause
	}

	if err := t.refuseStolenLogin(); err != nil {
		return err
	}
	if response.Kind != team.ContinueTheft {
		if err := t.confirm(ctx, p, opts.yes); err != nil {
			return err
		}
	}

	t.record.Command = t.call.RerunCommand()
	return t.save(ctx)
}

func (t *theftRun) errWhichTheft(member string, response team.TheftResponse) error {
	withKey := func(step remedy.Step, key string) remedy.Step {
		return withRerunCommand(step, t.call.RerunCommand(command.WithFlagValue("key", key)))
	}

	event, keep := "a run for "+member+" finished", "to repeat that run, and keep "+member+" in the team"
	if response.Incident == nil { // the thief may have replaced the key
		event = "a key of " + member + " was removed or replaced"
		keep = "if " + member + " confirms the fingerprints of all current keys, keep " + member + " in the team"
	}

	steps := []remedy.Step{withKey(remedy.Fix(keep), response.FormerKey)}
	for _, key := range response.OtherKeys {
		steps = append(steps, withKey(remedy.Remove("if the key "+key+" is stolen too"), key).Destroying("that key's access"))
	}

	return fault.New(fault.Refused, wire.CodeConflict,
		"%s after --since, so fleet cannot tell whether you mean their current keys; nothing was changed", event).WithSteps(steps...)
}

// openThefts returns this run's theft, and the server's other unfinished ones. None of their keys may log in while new keys are made.
func (t *theftRun) openThefts() []*team.Theft {
	thefts := []*team.Theft{t.record.Theft}
	for _, r := range t.server.Incidents {
		if r.ID != t.record.ID && r.Theft != nil && !r.IsFinished {
			thefts = append(thefts, r.Theft)
		}
	}
	return thefts
}

func (t *theftRun) refuseStolenLogin() error {
	if t.server == nil || t.server.Account.LoginKey == nil {
		return nil
	}

	key := t.server.Account.LoginKey
	if certificate, is := key.(*gossh.Certificate); is {
		key = certificate.Key
	}

	hasKey := func(theft *team.Theft) bool { return slices.Contains(theft.LaptopKeys(), gossh.FingerprintSHA256(key)) }
	if slices.ContainsFunc(t.openThefts(), hasKey) {
		return fault.New(fault.Refused, wire.CodeConflict, "your login to the server uses a stolen key; nothing was changed").
			WithSteps(remedy.Fix("add another key to authorized_keys there, and pass it with -i FILE"))
	}
	return nil
}

func (t *theftRun) isBrief() bool { return !cmdflags.GlobalsOf(t.call.Call).Verbose }

func (t *theftRun) save(ctx context.Context) error {
	if t.server != nil {
		return t.server.Save(ctx, t.record)
	}
	return t.record.Save(t.stateDir, t.planeURL)
}

// currentTeam returns an empty team if it cannot read the real one.
func (t *theftRun) currentTeam() (v *teamdir.View, err error) {
	v = new(teamdir.View)
	err = teamautosave.WithCurrentState(t.call.Call, func(c *factory.Call) error {
		p, err := teamautosave.RequireTeamPlane(c)
		if err == nil {
			v = p.Team()
		}
		return err
	})
	return v, err
}

func (t *theftRun) isStillMember() bool { return t.teamHasAny(t.record.Theft.Keys...) }

// teamHasAny returns true if it cannot read the team.
func (t *theftRun) teamHasAny(keys ...string) bool {
	v, err := t.currentTeam()
	return err != nil || slices.ContainsFunc(keys, func(key string) bool {
		holder, _ := v.KeyHolder(key)
		return holder != nil
	})
}

func (t *theftRun) continueStep() remedy.Step {
	return remedy.Fix("to continue").WithCommandLine(t.record.Command)
}
