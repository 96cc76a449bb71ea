package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	gossh "golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/serverkeys"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

const schemaStolen = "fleet.stolen/v1"

// stolenDoc is the output of fleet team stolen.
type stolenDoc struct {
	Schema      string   `json:"schema"`
	MemberName  string   `json:"name"`
	Keys        []string `json:"keys"` // the fingerprints of the removed keys
	IsFinished  bool     `json:"finished"`
	ManualSteps []string `json:"manual"`
}

type stolenOptions struct {
	team.Removal
	since, server string
	destination   installenv.DestinationOptions
	yes           bool
}

func stolenCommand(b installenv.Build) *command.Command {
	opts := new(stolenOptions)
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

// theftRun is one run of the command. planehost.KeyChange has the invariants.
type theftRun struct {
	env      *installenv.Env
	call     *factory.Call
	server   *serverkeys.Server // nil without --server
	record   *planehost.KeyChange
	stateDir string
	planeURL string
	manual   []string
	// hasRevoked is set once all steps of this run have succeeded.
	hasRevoked bool
}

func (opts *stolenOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) (err error) {
	if opts.StolenAt, err = planeops.ParseSince(opts.since, time.Now()); err != nil || opts.since == "" {
		return cmp.Or(err, error(fault.Usagef("--since is missing").WithSteps(remedy.Fix("name a time before the theft, as in --since 2d"))))
	}
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	t := &theftRun{env: e, call: c, planeURL: p.URL()}
	if t.stateDir, err = e.Dirs.State(); err != nil {
		return err
	}
	if opts.server != "" {
		request := install.Options{Host: opts.server, SSHFlags: opts.destination.SSH.WithAbsolutePaths()}
		if request.HostKeyConfirmation, err = opts.destination.HostKeyConfirmation(c.Call); err != nil {
			return err
		}
		if t.server, err = serverkeys.Open(ctx, e, request, opts.yes); err != nil {
			return err
		}
		defer t.server.Close()
	}

	if err := t.continueOrPlan(ctx, p, opts); err != nil {
		return err
	}
	return t.report(t.revoke(ctx))
}

// continueOrPlan sets the record. The server's counts, because another administrator may have begun.
func (t *theftRun) continueOrPlan(ctx context.Context, p *localstate.Plane, opts *stolenOptions) (err error) {
	if t.record, err = planehost.LoadKeyChange(t.stateDir, t.planeURL); err != nil {
		return err
	}
	isOnServer := t.server != nil && team.IsSameTheft(p.Team(), t.server.Keys.Record, opts.Removal)
	isLocal := team.IsSameTheft(p.Team(), t.record, opts.Removal)

	var theft *planehost.Theft
	switch {
	case isOnServer && t.server.Keys.Record.Old == nil && t.server.Refusal() == nil: // a service was down at first
		theft = t.server.Keys.Record.Theft
	case isOnServer:
		t.record = t.server.Keys.Record
	case isLocal && t.server == nil && t.record.Old != nil && !t.record.IsFinished:
		return fault.Usagef("the server's keys are still being replaced").WithSteps(t.continueStep())
	case isLocal && t.server != nil:
		theft = t.record.Theft
	case !isLocal:
		if theft, err = team.PlanTheft(ctx, factory.TeamDeps(t.call, p, ""), opts.Removal); err != nil {
			return err
		}
	}

	if err := t.refuseStolenLogin(cmp.Or(theft, cmp.Or(t.record, &planehost.KeyChange{}).Theft)); err != nil {
		return err
	}
	if theft != nil {
		t.record = planehost.NewKeyChange(theft)
		if err := t.confirm(ctx, opts.yes); err != nil {
			return err
		}
	}

	if opts.StolenAt.Before(t.record.Theft.Since) { // the theft was earlier than it seemed
		t.record.Theft.Since = opts.StolenAt
		t.record.Theft.HasNoHistory = t.record.Theft.HasNoHistory || !t.isStillMember()
	}
	if (isOnServer || isLocal) && t.isStillMember() {
		t.addKeysFoundNow(ctx, p, opts.Removal)
	}
	t.record.Command = t.call.RerunCommand()
	return t.save(ctx)
}

// addKeysFoundNow completes the plan of a run that has removed nothing. This run may be on another workstation, or have an
// earlier --since.
func (t *theftRun) addKeysFoundNow(ctx context.Context, p *localstate.Plane, r team.Removal) {
	theft := t.record.Theft
	r.StolenAt = theft.Since
	now, err := team.PlanTheft(ctx, factory.TeamDeps(t.call, p, ""), r)
	theft.IsOnlyAdmin = err == nil && now.IsOnlyAdmin
	if err != nil { // the removal reports the cause
		return
	}

	for _, added := range now.AddedKeys {
		if !slices.Contains(theft.AllKeys(), added.Key) {
			theft.AddedKeys = append(theft.AddedKeys, added)
		}
	}
}

func (t *theftRun) refuseStolenLogin(theft *planehost.Theft) error {
	if t.server == nil || t.server.Account.LoginKey == nil {
		return nil
	}

	key := t.server.Account.LoginKey
	if certificate, is := key.(*gossh.Certificate); is {
		key = certificate.Key
	}
	if slices.Contains(theft.LaptopKeys(), gossh.FingerprintSHA256(key)) {
		return fault.New(fault.Refused, wire.CodeConflict, "your login to the server uses a stolen key; nothing was changed").
			WithSteps(remedy.Fix("add another key to authorized_keys there, and pass it with -i FILE"))
	}
	return nil
}

func (t *theftRun) confirm(ctx context.Context, yes bool) error {
	theft := t.record.Theft
	undone, kept := "the team and the plane", ""
	if theft.HasNoHistory {
		undone, kept = "the plane", "; their changes to the team stay"
	}

	lines := []string{
		fmt.Sprintf("remove these keys of %s everywhere: %s", theft.Member, strings.Join(theft.Keys, ", ")),
		"undo what they did to " + undone + " since " + printable.LocalTime(theft.Since) + ", and stop their orders" + kept,
		"keep exactly the members' keys in each machine's authorized_keys from now on",
	}
	for _, added := range theft.AddedKeys {
		lines = append(lines, "remove "+added.Member+"'s key "+added.Key+" from the team, because its access stems from a stolen key")
	}
	for _, job := range theft.Jobs {
		lines = append(lines, "remove the key of "+job.Name+", which may have been made on the laptop")
	}
	for _, image := range theft.Images {
		lines = append(lines, "retire the image "+image)
	}

	if t.server != nil {
		more, err := t.server.Plan(ctx, t.record)
		if err != nil {
			return err
		}
		lines = slices.Concat(lines, []string{"remove the laptop's keys from every account on the server"}, more)
	}
	return serverkeys.ConfirmPlan(ctx, t.call, lines, yes)
}

func (t *theftRun) save(ctx context.Context) error {
	if t.server != nil {
		return t.server.Save(ctx, t.record)
	}
	return t.record.Save(t.stateDir, t.planeURL)
}

// revoke runs all steps. One that fails or waits does not stop the others, once the member list has lost the keys.
func (t *theftRun) revoke(ctx context.Context) error {
	removal := t.removeFromTeam(ctx)
	if ctx.Err() != nil || t.isStillMember() {
		return cmp.Or(removal, ctx.Err(), errors.New("the member list still has the keys"))
	}

	err := worse(t.stopRunningOrders(ctx), t.retireImages(ctx))
	if t.server != nil {
		if err = worse(t.secureServer(ctx), err); err == nil && removal != nil { // the depot's signers may have held it up
			removal = t.removeFromTeam(ctx)
		}
	}
	if err := worse(err, removal); err != nil {
		return err
	}

	t.record.IsFinished, t.hasRevoked = true, true
	if err := t.save(ctx); err != nil || t.server == nil || t.record.Old != nil {
		return err
	}
	return t.server.Refusal() // a repeat cannot help, so the overview must not ask for one
}

// retireImages retires each image once, because a colleague may build it again.
func (t *theftRun) retireImages(ctx context.Context) error {
	for theft := t.record.Theft; len(theft.Images) > 0; {
		err := t.env.RunFleet(ctx, "image", "retire", theft.Images[0])
		if err != nil && fault.CodeOf(err) != wire.CodeNotFound { // the removal discards an image from after the theft
			return err
		}

		theft.Images = theft.Images[1:]
		if err := t.save(ctx); err != nil {
			return err
		}
	}
	return nil
}

// currentTeam returns an empty team if it cannot read the real one.
func (t *theftRun) currentTeam() (v *teamdir.View, err error) {
	v = new(teamdir.View)
	err = t.env.WithCurrentState(func(c *factory.Call) error {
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

func (t *theftRun) removeFromTeam(ctx context.Context) error {
	theft := t.record.Theft
	v, err := t.currentTeam()
	if err != nil {
		return err
	}

	remove := []string{"team", "rm", "--distrust", "--yes"}
	for _, keys := range team.RemovalArgs(v, theft.Member, theft.Keys) {
		args := slices.Concat(remove, keys, []string{"--authorized-keys"})
		sinceTheft := slices.Concat(args, []string{"--since", theft.SinceFlagValue()})
		var failure error
		keepsChanges := theft.IsOnlyAdmin && t.isStillMember()
		if !keepsChanges {
			failure = t.env.RunFleet(ctx, sinceTheft...)
		}
		if keepsChanges || fault.CodeOf(failure) == "team_no_record" { // the plane has its own history, so the second run still needs the time
			theft.HasNoHistory = true
			t.env.RunFleet(ctx, args...)
			failure = worse(t.env.RunFleet(ctx, sinceTheft...), t.save(ctx))
		}
		err = worse(err, failure)
	}
	if t.isStillMember() {
		return err
	}

	for _, job := range theft.Jobs {
		for _, keys := range team.RemovalArgs(v, job.Name, []string{job.Key}) {
			err = worse(err, t.env.RunFleetQuietly(ctx, slices.Concat(remove, keys)...))
		}
	}
	return worse(err, t.removeAddedKeys(ctx, remove))
}

// removeAddedKeys removes the added keys that no revert has removed. It does so once, because an honest member may be added again.
func (t *theftRun) removeAddedKeys(ctx context.Context, remove []string) (err error) {
	for i, added := range t.record.Theft.AddedKeys {
		if added.IsRemoved {
			continue
		}

		v, failure := t.currentTeam()
		if holder, _ := v.KeyHolder(added.Key); holder != nil {
			failure = t.env.RunFleetQuietly(ctx, slices.Concat(remove, team.RemovalArgs(v, holder.Name, []string{added.Key})[0])...)
		}
		t.record.Theft.AddedKeys[i].IsRemoved = !t.teamHasAny(added.Key)
		err = worse(worse(err, failure), t.save(ctx))
	}
	return err
}

// worse returns the first real failure, or else the first wait.
func worse(first, second error) error {
	if first == nil || (installenv.IsWaiting(first) && second != nil && !installenv.IsWaiting(second)) {
		return second
	}
	return first
}

func (t *theftRun) stopRunningOrders(ctx context.Context) error {
	var work authoredWork
	err := t.env.WithCurrentState(func(c *factory.Call) error {
		client, err := batchcmd.Open(c, reach.OverLinks(), "")
		if err != nil {
			return err
		}
		defer client.Close()

		v, theft := client.Plane.Team(), t.record.Theft
		keys, leavers := theft.LaptopKeys(), []string{theft.Member}
		for _, added := range theft.AddedKeys {
			if holder, _ := v.KeyHolder(added.Key); holder == nil { // an honest member may be back
				keys, leavers = append(keys, added.Key), append(leavers, added.Member)
			}
		}
		leavers = slices.DeleteFunc(leavers, func(name string) bool { return v.MemberList.Member(name) != nil })
		return work.findOrders(ctx, client, client.TeamRecords(client.Depot), keys, leavers)
	})

	for _, o := range work.runningOrders {
		err = cmp.Or(err, t.env.RunFleet(ctx, "order", "cancel", "--running", o.Machine+"/"+o.ID))
	}
	return err
}

func (t *theftRun) secureServer(ctx context.Context) error {
	// Other members' added keys are only listed, because they can be the public keys of honest users of the server.
	removed, err := t.server.RemoveLogins(ctx, t.record.Theft.LaptopKeys(), t.record.Theft.Since)
	if err != nil {
		return fmt.Errorf("cannot remove the keys from the server: %w", err)
	}

	for _, file := range removed.Files {
		t.call.Notef("removed the keys from %s on the server", file)
	}
	if removed.WasUsed {
		t.manual = append(t.manual, "A stolen key has logged in to the server since the theft. If it had sudo, rebuild the host: fleet help restore")
	}

	switch {
	case removed.UnchangedFiles != nil: // new keys would be the thief's too
		return fmt.Errorf("cannot write these files on the server, so remove the keys yourself: %s", strings.Join(removed.UnchangedFiles, ", "))
	case t.record.Old == nil, t.record.IsFinished:
		return nil
	}
	return t.server.ReplaceKeys(ctx, t.record)
}

func (t *theftRun) continueStep() remedy.Step {
	return remedy.Fix("to continue").WithCommandLine(t.record.Command)
}

func (t *theftRun) report(failure error) error {
	theft := t.record.Theft
	steps := t.manualSteps(failure == nil)
	if installenv.IsWaiting(failure) {
		if f := fault.Of(failure); !errors.As(failure, new(*command.SilentExit)) {
			t.call.Notef("%s; %s", f.Msg, f.Hint)
		}
		failure = fault.New(fault.NotYet, "keys_unfinished", "the response to the theft is unfinished").WithSteps(t.continueStep())
	}

	switch {
	case t.hasRevoked:
		serverkeys.PrintManualSteps(t.call, "The stolen keys are removed from the team.", steps)
	case !t.isStillMember():
		serverkeys.PrintManualSteps(t.call, "The stolen keys may still work until this command succeeds.", steps)
	}
	doc := stolenDoc{Schema: schemaStolen, MemberName: theft.Member, Keys: theft.AllKeys(), IsFinished: failure == nil, ManualSteps: steps}
	return cmp.Or(t.call.PrintResult(doc, nil, nil), failure)
}

func (t *theftRun) manualSteps(isFinished bool) []string {
	theft := t.record.Theft
	steps := slices.Clone(t.manual)
	if theft.HasNoHistory {
		steps = append(steps, "fleet cannot tell what the thief changed in the team, so review every member: fleet team status")
	}
	if t.server == nil {
		steps = append(steps, "If the laptop could log in to the server, or had its keys or a backup, run this again with --server USER@HOST.")
	} else {
		steps = append(steps, "If the laptop had any other login to the server, such as a provider's key, remove it, and run: fleet setup USER@HOST --new-keys")
	}
	for _, added := range theft.AddedKeys {
		steps = append(steps, "If the server's authorized_keys contains "+added.Member+"'s key "+added.Key+
			", and you do not know its owner, remove it, and run: fleet setup USER@HOST --new-keys")
	}
	if t.server != nil && isFinished {
		steps = append(steps, t.server.ManualSteps(t.record)...)
	}

	for _, job := range theft.Jobs {
		steps = append(steps, "Make a new key where "+job.Name+" runs, and add it: "+job.AddAgain)
	}

	v, _ := t.currentTeam()
	if others := slices.DeleteFunc(slices.Clone(theft.OthersAdded), func(name string) bool { return v.MemberList.Member(name) == nil }); len(others) > 0 {
		steps = append(steps, "If the laptop had the private key of one of these, remove that member too: "+strings.Join(others, ", "))
	}
	if v.MemberList.Member(theft.Member) == nil {
		add := []string{"fleet", "team", "add", theft.Member, "--key", "NEW.pub", "--invite", theft.Member + ".invite"}
		if theft.WasAdmin {
			add = append(add, "--admin")
		}
		steps = append(steps, "Add a new laptop: "+command.Quote(add...))
	} else {
		steps = append(steps, theft.Member+" is still a member. If another of their keys is stolen too, run this with --key; fleet team status lists them.",
			"Revoke the tokens, invitations and unused admissions that "+theft.Member+" had before: fleet token ls; fleet person ls; fleet ls --presence never")
	}

	since := theft.SinceFlagValue()
	return append(steps,
		"Publish each release again with new secrets, because the laptop could read them: fleet release ls",
		"Remove the keys from your other hosts, and delete the laptop if fleet ls shows it as a machine.",
		"Review what happened: fleet audit --since "+since+"; fleet sessions --all --since "+since)
}
