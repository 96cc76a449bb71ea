package host

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/directory"
)

type teamSyncOptions struct {
	exact             bool
	authorizedKeys    bool
	authorizedKeysSet bool
	yes               bool
	orOrder           orOrderOptions
}

var teamSyncSpec = fanout.Spec{Does: "give it the team's list", AllByDefault: true}

func teamSyncCommand(b Build) *command.Command {
	opts := new(teamSyncOptions)
	return &command.Command{
		Name:    "sync",
		Args:    "[MACHINE…|SELECTOR]",
		Summary: "make the signers of machines follow the team's list",
		Help: `Each machine gets the keys of the members, and loses the keys that the team has removed. Other
signers stay, unless --exact is given. A machine refuses a list that is older than one it has, and
never removes its last full signer. Without a selector, fleet works on all machines. The
built-in depot gets the list too.

fleet first shows the difference to what the machines have reported, and asks on a terminal. It
uses SSH where that works, and leaves an order for the other machines. The exit code is 8 while
some orders wait.

With --authorized-keys, the members can also log in to the agent's account. The machine keeps their
keys in a marked block of ~/.ssh/authorized_keys, and removes the team's former keys from the whole
file. It does so at every later sync, until you delete the block. If you sync all machines, the team
remembers the flag, so that new machines get the block too. --authorized-keys=false ends that.

If the plane does not answer, fleet still changes the machines that SSH reaches, and then fails.`,
		Max: -1,
		Flags: slices.Concat(command.JSONFlags(true), command.Flags{
			command.Bool(&opts.exact, "exact", "also remove the signers that are not in the team"),
			opts.authorizedKeysFlag(),
			command.Bool(&opts.yes, "yes", "do not ask before the change"),
			signKeyFlag(&opts.orOrder.signKey),
		}, teamSyncSpec.Flags()),
		Run: withEnv(b, opts.run),
	}
}

func (opts *teamSyncOptions) authorizedKeysFlag() command.Flag {
	return command.Bool(&opts.authorizedKeys, "authorized-keys", "also keep the members' keys in the account's authorized_keys").
		WasSet(&opts.authorizedKeysSet)
}

func (opts *teamSyncOptions) run(ctx context.Context, e *env, c *command.Call) error {
	p, err := planeWithTeam(c)
	if err != nil {
		return err
	}
	spec := teamSyncSpec
	spec.Previews = true
	machines, err := spec.Parse(c)
	if err != nil {
		return err
	}
	return opts.sync(ctx, e, p, machines)
}

// syncAll is the last step of a command that the person has already agreed to.
func (opts *teamSyncOptions) syncAll(ctx context.Context, e *env, p *operator.Plane) error {
	opts.yes = true
	return opts.sync(ctx, e, p, teamSyncSpec.List())
}

func (opts *teamSyncOptions) sync(ctx context.Context, e *env, p *operator.Plane, machines *fanout.Selection) error {
	installer, err := e.installer(p, nil)
	if err != nil {
		return err
	}
	s := &teamSync{opts: opts, call: e.call, installer: installer, list: directory.ForMachines(p.Team()), names: p.Team().Names(), number: changeNumber()}
	if opts.authorizedKeysSet {
		s.list.AuthorizedKeys = opts.authorizedKeys
	}
	load := func(agents map[string]wire.MachineAgent) error {
		s.reports, _ = reportedSigners(ctx, e.call, slices.Collect(maps.Keys(agents))) // without a report, the difference is unknown
		return nil
	}
	// The depot comes first, because it takes the output of the orders.
	var depotErr error
	begun := false
	confirm := func(ctx context.Context, selected []fanout.Machine) error {
		if err := s.confirm(ctx, selected); err != nil {
			return err
		}
		begun = true
		depotErr = opts.sendToDepot(ctx, e, p, s.list)
		if machines.All() && s.list.AuthorizedKeys != directory.ForMachines(p.Team()).AuthorizedKeys {
			return p.NoteForTeam(operator.TeamChange{Kind: operator.ChangeLogins, On: s.list.AuthorizedKeys})
		}
		return nil
	}
	err = opts.orOrder.run(ctx, e, chore{spec: teamSyncSpec, machines: machines, mayBeEmpty: machines.All(),
		overSSH: s.overSSH, asOrder: s.order, load: load, preview: s.preview, confirm: confirm})
	if f := fault.Of(err); f != nil && f.Exit == fault.Unreachable && !begun && !machines.DryRun && ctx.Err() == nil {
		s.withoutPlane(ctx, p, machines, confirm)
		return fault.New(f.Exit, f.Code, "the machines that SSH does not reach have no order: %w", err).WithHint("when the plane is back, run the command again")
	}
	if depotErr != nil && ctx.Err() == nil {
		return operator.DepotFault(fmt.Errorf("the depot does not have the team's list: %w", depotErr))
	}
	return err
}

// withoutPlane gives the list to the selected machines that have a link. It prints their results.
func (s *teamSync) withoutPlane(ctx context.Context, p *operator.Plane, selection *fanout.Selection, confirm func(context.Context, []fanout.Machine) error) {
	var machines []fanout.Machine
	links, err := p.Links()
	if selection.All() {
		for _, l := range links {
			machines = append(machines, fanout.Machine{ID: l.Machine, Name: l.Name, Link: &l})
		}
	} else {
		machines, err = selection.Machines(ctx, s.call, fanout.Linked)
	}
	if err == nil && confirm(ctx, machines) == nil && len(machines) > 0 {
		selection.Each(ctx, s.call, machines, s.overSSH, nil)
	}
}

// builtInDepot returns a client that the caller must close, or nil if the team has no built-in depot.
func builtInDepot(c *command.Call, v *team.View) *depot.BuiltIn {
	if v.Settings == nil || v.Settings.Depot == nil || v.Settings.Depot.Bucket != "" {
		return nil
	}
	place := v.Settings.Depot
	return &depot.BuiltIn{Client: depot.NewClient(place.URL, place.Pin, depot.Route{Proxy: proxy.FromEnv(c.Getenv)})}
}

// sendToDepot does nothing unless the team has a built-in depot. A bucket knows no SSH keys.
func (opts *teamSyncOptions) sendToDepot(ctx context.Context, e *env, p *operator.Plane, list signerfile.TeamList) error {
	client := builtInDepot(e.call, p.Team())
	if client == nil {
		return nil
	}
	key := &teamKey{orderKey{env: e, plane: p, file: opts.orOrder.signKey}}
	defer key.close()
	defer client.Close()
	sign := func(message []byte) ([]byte, error) { return key.Sign(message, wire.NamespaceDepotTeam) }
	return client.SendTeam(ctx, list.Format(), sign)
}

// teamSync is one run of fleet team sync. It sends the list also to machines that report no difference, because the
// reports come from the plane.
type teamSync struct {
	opts      *teamSyncOptions
	call      *command.Call
	installer *install.Env
	list      signerfile.TeamList
	names     map[string]string // of people, by fingerprint
	number    string
	reports   map[string]wire.MachineSigners
}

// difference returns what the list changes on a machine, as far as its last report tells.
func (s *teamSync) difference(id string) string {
	report := s.reports[id]
	if report.AgeS == nil || report.Incomplete {
		return "the signers are not known"
	}
	var added, removed, kept []string
	for _, key := range s.list.Keys {
		has := func(r wire.ReportedSigner) bool {
			return r.Fingerprint == key.Fingerprint && (r.Kind == key.Kind() || r.Kind == wire.SignerUnstated)
		}
		if !slices.ContainsFunc(report.Signers, has) {
			added = append(added, key.Comment)
		}
	}
	for _, r := range report.Signers {
		_, listed := signerfile.Find(s.list.Keys, r.Fingerprint)
		name := cmp.Or(strings.TrimSuffix(s.names[r.Fingerprint], " (removed)"), r.Fingerprint)
		switch {
		case listed:
		case s.opts.exact || slices.Contains(s.list.Former, r.Fingerprint):
			removed = append(removed, name)
		default:
			kept = append(kept, name)
		}
	}
	var parts []string
	for i, names := range [][]string{added, removed, kept} {
		if len(names) > 0 {
			parts = append(parts, []string{"add ", "remove ", "keep the other signer "}[i]+strings.Join(names, ", "))
		}
	}
	return cmp.Or(strings.Join(parts, "; "), "no difference")
}

func (s *teamSync) preview(m fanout.Machine) (string, []wire.FieldChange) {
	difference := s.difference(m.ID)
	return difference, []wire.FieldChange{{Field: "signers", To: difference}}
}

// confirm prints each difference once, with its machines.
func (s *teamSync) confirm(ctx context.Context, machines []fanout.Machine) error {
	c := s.call
	if c.WantsJSON() || len(machines) == 0 {
		return nil
	}
	byDifference := map[string][]string{}
	for _, m := range machines {
		difference := s.difference(m.ID)
		byDifference[difference] = append(byDifference[difference], m.Label())
	}
	c.Notef("list %d, compared with the last reports:", s.list.Number)
	for _, difference := range slices.Sorted(maps.Keys(byDifference)) {
		c.Notef("  %s: %s", view.Names(byDifference[difference]), difference)
	}
	if s.opts.yes || !c.Interactive() {
		return nil
	}
	agreed, err := c.Confirm(ctx, "Give the machines this list (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "not_confirmed", "nothing was changed")
}

func (s *teamSync) args() []string {
	args := []string{"signers", "sync"}
	if s.opts.exact {
		args = append(args, "--exact")
	}
	return args
}

func (s *teamSync) overSSH(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
	out, err := s.installer.Agentd(ctx, *o.Link, s.list.Format(), s.args()...)
	if codeOf(err) == "agent_too_old" {
		return s.overSSHWithOlderAgent(ctx, *o.Link)
	}
	changes := strings.ReplaceAll(strings.TrimSpace(string(out)), "\n", ", ")
	return fanout.Outcome{Words: cmp.Or(changes, "unchanged")}, err
}

// overSSHWithOlderAgent adds and removes what an agent without teams can. It fails if that is not everything.
func (s *teamSync) overSSHWithOlderAgent(ctx context.Context, link operator.Link) (fanout.Outcome, error) {
	full := signerfile.OfKind(s.list.Keys, wire.SignerFull)
	if _, err := s.installer.Agentd(ctx, link, signerfile.FormatPlain(full), "signers", "add"); err != nil {
		return fanout.Outcome{}, err
	}
	if len(s.list.Former) > 0 {
		err := s.installer.RemoveSigners(ctx, link, s.number, s.list.Former)
		if err != nil && missingSigners(err) == 0 {
			return fanout.Outcome{}, err
		}
	}
	if s.opts.exact || s.list.AuthorizedKeys || len(full) < len(s.list.Keys) {
		return fanout.Outcome{}, agentTooOld(link, "for --exact, --authorized-keys and limited keys; it has the other changes")
	}
	return fanout.Outcome{Words: "has the team's keys; its agent is too old to refuse an older list, or to look at authorized_keys"}, nil
}

// syncScript gives an agent the list in $1. Its other arguments are the words of the command, the number, and the
// former keys. An agent without teams only removes these keys, because it could not refuse a late addition.
const syncScript = `list=$1 words=$2; shift 2
if "$FLEET_AGENTD" signers sync --help 2>/dev/null | grep -q -e --exact; then
  printf %s "$list" | "$FLEET_AGENTD" $words "$1"; exit
fi
[ $# = 1 ] || (` + removeSignersOrder + `) || exit
echo "this agent is too old for a team's list, so it has only lost the former keys; update it" >&2; exit 1`

// order returns a repair where the agent allows it, so that it need not wait for the orders that a former key has signed.
func (s *teamSync) order(agent wire.MachineAgent) (choreOrder, error) {
	args := slices.Concat([]string{string(s.list.Format()), strings.Join(s.args(), " "), s.number}, s.list.Former)
	order := shellOrder(syncScript, args...)
	order.Repair = isNewAgent(agent)
	order.InTurn = false
	order.Life = wire.MaxOrderLife
	return order, nil
}
