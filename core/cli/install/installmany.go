package install

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// fanoutSpec tells package fanout how to run fleet install --hosts.
func (opts *installOptions) fanoutSpec() fanout.CommandSpec {
	return fanout.CommandSpec{DryRunVerb: "install", HandlesDryRun: true, QueuesTeamChanges: true, Quiet: opts.quiet}
}

// multiHostInstall holds the state of one `fleet install --hosts` run.
//
// A machine gets its name and labels from the hosts file only after the install has verified its identity
// (R5). Names and labels that the file omits are left unchanged, except for the inventory groups that the host has left.
// A run that fails halfway can be repeated.
type multiHostInstall struct {
	machineReplacer
	linksByHost map[string][]localstate.Link
}

// installMany installs on every host of the file or the command line, and prints the results. base holds the options for all hosts.
func (opts *installOptions) installMany(ctx context.Context, e *installenv.Env, base install.Options) error {
	pace := opts.fanoutPace
	base.HostKeyConfirmation.CommandWithFingerprint = nil // hints can suggest --fingerprint only for a single host
	hosts, err := readHosts(ctx, e.Call.Call, base, opts.hostsFile)
	if err != nil {
		return err
	}
	p, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	warnIfOutsideTeam(ctx, e.Call.Call, p, client)

	moves, err := opts.prepareSudoInstall(ctx, e, p, hosts)
	if err != nil {
		return err
	}

	uses := map[string]int{}
	for _, one := range hosts {
		uses[one.Host]++
	}

	todo := map[string]install.Options{}
	var list []lookup.Machine
	for _, one := range hosts {
		one.CallerRenamesAndLabels = true
		one.MachineName = cmp.Or(one.MachineName, moves[hostAndJumpName(one)].MachineName)
		label := one.Host
		if uses[label] > 1 {
			label = hostAndJumpName(one)
		}
		todo[label] = one // each host is listed once, because parseHosts refuses duplicates
		list = append(list, lookup.Machine{Name: label})
	}

	r := multiHostInstall{newMachineReplacer(e.Call, p, client, nil, &opts.catchUp), map[string][]localstate.Link{}}
	r.env = e
	r.movesToRoot = moves
	for _, l := range r.linksBeforeInstall {
		r.linksByHost[l.Host] = append(r.linksByHost[l.Host], l)
	}

	e.UseTeamPlugins(p.Team())
	if pace.DryRun {
		printIncludedPlugins(e)
	} else if err := opts.offerPluginSync(ctx, e, p); err != nil {
		return err
	}

	return opts.fanoutSpec().RunEachHost(ctx, e.Call.Call, pace, list, func(ctx context.Context, at *fanout.MachineCall) (fanout.Outcome, error) {
		if pace.DryRun {
			return r.preview(ctx, at, todo[at.Name])
		}
		return r.install(ctx, at, todo[at.Name])
	})
}

// installOneWithListOutput is installOne with the output and the exit codes of installMany.
func (opts *installOptions) installOneWithListOutput(ctx context.Context, e *installenv.Env, o install.Options) error {
	host := []lookup.Machine{{Name: o.Host}}
	return opts.fanoutSpec().RunEachHost(ctx, e.Call.Call, opts.fanoutPace, host,
		func(ctx context.Context, at *fanout.MachineCall) (what fanout.Outcome, err error) {
			opts.onInstallResult = func(doc *wire.InstallResult) {
				what.JSONDocument = doc
				if doc != nil {
					what.Changed = &doc.Changed
				}
				if doc != nil && doc.Machine != nil {
					what.DiscoveredMachine = &lookup.Machine{ID: doc.Machine.ID, Name: doc.Machine.Name}
				}
			}
			err = opts.installOne(ctx, e, at.Call, o)
			return what, err
		})
}

func (i multiHostInstall) install(ctx context.Context, at *fanout.MachineCall, o install.Options) (_ fanout.Outcome, err error) {
	in, err := i.env.Installer(i.plane, i.client)
	if err != nil {
		return fanout.Outcome{}, err
	}

	doc, err := in.Install(ctx, o)
	what := fanout.Outcome{JSONDocument: doc}
	if err != nil {
		return what, withAdmitHintIfNoSSH(err, doc, o.MachineName)
	}
	defer func() {
		if logoutErr := checkSurvivesLogout(at.Call.Call, doc); err == nil {
			err = logoutErr
		}
	}()

	m := doc.Machine
	// If the hosts file renames m, --replace must not delete another machine that already has the new name.
	keepsName := o.MachineName == "" || o.MachineName == m.Name
	o.MoveFromOtherPlane = o.MoveFromOtherPlane && keepsName
	what.Changes, err = i.applyNameAndLabels(ctx, at.Call, m, o)
	doc.Changed = doc.Changed || len(what.Changes) > 0
	what.Changed = &doc.Changed
	what.DiscoveredMachine = &lookup.Machine{ID: m.ID, Name: m.Name}
	what.Description = o.Host + "  " + m.Presence + describeChanges("; changed ", what.Changes) + describeKeptLabels(*m, o)
	warnOfStaleGroupLabels(at, *m, o)
	if note := doc.Artifact.Note; note != "" {
		what.Description += "; " + note
	}

	if f := fault.Of(err); f != nil {
		return what, fault.New(f.ExitStatus, f.Code, "the agent is installed, but fleet cannot set its name and labels: %w", err).WithHint("%s", f.Hint)
	}
	if err := queueConfirmedName(i.plane, m, o, i.catchUp.SendEachToUnconfirmed); err != nil {
		return what, err
	}
	if shouldSendReleases(o) {
		i.catchUp.AddMachine(m.ID)
	}

	return what, i.resolveNameClashes(ctx, *m, o, at.Notef)
}

// applyNameAndLabels gives m the name and labels from the hosts file. It returns the changes that it has made.
func (i multiHostInstall) applyNameAndLabels(ctx context.Context, c *factory.Call, m *wire.Machine, o install.Options) (made []wire.FieldChange, _ error) {
	name, labels := diffNameAndLabels(*m, o)
	if name != nil {
		if _, err := planeops.RenameWithPredecessors(ctx, c, i.plane, i.client, *m, o.MachineName); err != nil {
			return nil, err
		}
		m.Name = o.MachineName
	}

	request := wire.LabelRequest{Set: o.Labels}
	signed, _ := i.plane.TeamEntries().Get(m.ID) // an interrupted run may have removed a label only at the plane
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(m.Labels)), slices.Sorted(maps.Keys(signed.Labels))) {
		if hasLeftGroup(o, key) && !slices.Contains(request.RemoveKeys, key) {
			request.RemoveKeys = append(request.RemoveKeys, key)
		}
	}

	if labels != nil {
		now, err := i.client.UpdateLabels(ctx, m.ID, request)
		if err != nil {
			return name, err
		}
		m.Labels = now.Labels
	}

	return append(name, labels...), i.plane.TeamChangeQueue().QueueLabels(m.ID, request)
}

// preview reports what an install would change. It does not connect to the host, so it recognizes only
// linked machines.
func (i multiHostInstall) preview(ctx context.Context, at *fanout.MachineCall, o install.Options) (fanout.Outcome, error) {
	if old, moves := i.movesToRoot[hostAndJumpName(o)]; moves {
		return fanout.Outcome{Description: "would move " + old.MachineName + " from the account " + old.Account + " to root"}, nil
	}

	for _, l := range i.linksByHost[o.Host] {
		flags, err := sshconfig.ParseFlags(l.SSHArgs)
		flags.IdentityFiles = o.SSHFlags.IdentityFiles // ignore -i: the key does not affect which machine is reached
		isOtherScope := o.Scope != "" && o.Scope != l.Scope
		if err != nil || !slices.Equal(flags.Args(), o.SSHFlags.Args()) || isOtherScope {
			continue
		}
		if o.Sudo && l.Account != "root" {
			continue
		}

		m, err := i.client.Machine(ctx, l.MachineID)
		if err != nil && fault.Of(err).ExitStatus == fault.NotFound {
			continue
		}
		if err != nil {
			return fanout.Outcome{}, err
		}

		changes := slices.Concat(diffNameAndLabels(m, o))
		if o.MachineName != m.Name {
			i.warnOfNamesakes(ctx, at, o.MachineName)
		}

		warnOfStaleGroupLabels(at, m, o)
		changes = append(changes, i.plannedAgentChanges(at, m.Agent)...)
		return fanout.Outcome{
			Changes:     changes,
			Description: "already installed as " + m.Name + "; would repeat the install" + describeChanges(" and change ", changes) + describeKeptLabels(m, o),
		}, nil
	}

	changes := slices.Concat(diffNameAndLabels(wire.Machine{}, o))
	i.warnOfNamesakes(ctx, at, o.MachineName)
	return fanout.Outcome{Changes: changes, Description: "would install" + describeChanges(" with ", changes)}, nil
}

// plannedAgentChanges returns how an install would change the version and the plugins of an agent, or notes why it would not.
func (i multiHostInstall) plannedAgentChanges(at *fanout.MachineCall, agent wire.MachineAgent) []wire.FieldChange {
	if !artifact.SupportedPlatform(agent.OS, agent.Arch) {
		return nil // the machine has never checked in
	}

	var offered addplugins.Recipe
	artifacts, err := i.env.ArtifactComposer()
	if err == nil {
		offered, err = artifacts.RecipeWithAllPlugins(agent.OS, agent.Arch)
	}
	if err != nil {
		at.Notef("cannot determine the versions: %s", fault.Of(err).Msg)
		return nil
	}

	has := artifact.ContentsReportedByPlane(agent)
	if why := install.ReasonToKeepAgent(has, offered); why != "" {
		at.Notef("%s", why)
		return nil
	}

	return has.Changes(offered.Contents)
}

// printIncludedPlugins names the plugins that new machines would get. A dry run does not know their platforms.
func printIncludedPlugins(e *installenv.Env) {
	list, _ := e.PluginCatalog.List() // the install reports a damaged lock file
	missing, _ := e.PluginCatalog.MissingPins()
	for _, pin := range missing {
		e.Call.Notef("warning: the team has pinned the plugin %s; before installing, run: fleet plugin sync", pin)
	}

	for _, p := range list.Plugins {
		if p.State == plugin.StateTaken && len(p.Platforms) > 0 {
			e.Call.Notef("the agent includes the plugin %s-%s %s, built for %s", p.Kind, p.Name, p.Version, strings.Join(p.Platforms, ", "))
		}
	}
}

// warnOfNamesakes warns if other machines already have this name.
func (i multiHostInstall) warnOfNamesakes(ctx context.Context, at *fanout.MachineCall, name string) {
	for _, other := range planeops.Namesakes(ctx, i.client, i.linksBeforeInstall, "", name) {
		at.Notef("%s", other.String())
	}
}

// diffNameAndLabels compares a machine with its entry in the hosts file.
func diffNameAndLabels(m wire.Machine, o install.Options) (name, labels []wire.FieldChange) {
	if o.MachineName != "" && o.MachineName != m.Name {
		name = []wire.FieldChange{{Field: "name", From: m.Name, To: o.MachineName}}
	}
	for _, k := range slices.Sorted(maps.Keys(o.Labels)) {
		if was, ok := m.Labels[k]; !ok || was != o.Labels[k] {
			labels = append(labels, wire.FieldChange{Field: "label." + k, From: was, To: o.Labels[k]})
		}
	}
	for _, k := range slices.Sorted(maps.Keys(m.Labels)) {
		if hasLeftGroup(o, k) {
			labels = append(labels, wire.FieldChange{Field: "label." + k, From: m.Labels[k]})
		}
	}
	return name, labels
}

// describeChanges formats the changes as a list that starts with "intro". It returns "" if there are no changes.
func describeChanges(intro string, changes []wire.FieldChange) string {
	var b strings.Builder
	for _, c := range changes {
		b.WriteString(intro + c.Field + "=" + c.To)
		if intro = ", "; c.From != "" {
			b.WriteString(" (was " + c.From + ")")
		}
	}
	return b.String()
}

// describeKeptLabels lists the machine's labels that the hosts file does not mention.
func describeKeptLabels(m wire.Machine, o install.Options) string {
	kept := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Labels)), func(k string) bool {
		_, listed := o.Labels[k]
		return listed || hasLeftGroup(o, k)
	})
	if len(kept) == 0 {
		return ""
	}
	return "; keeps the labels " + strings.Join(kept, ", ") + " (to remove them, use fleet label)"
}

// warnOfStaleGroupLabels reports the machine's group.NAME labels for groups that the inventory does not define. fleet keeps
// them, because they may come from another inventory.
func warnOfStaleGroupLabels(at *fanout.MachineCall, m wire.Machine, o install.Options) {
	var groups, removals []string
	for _, key := range slices.Sorted(maps.Keys(m.Labels)) {
		if group, isGroup := strings.CutPrefix(key, "group."); isGroup && o.Labels[key] == "" && !o.InventoryGroupLabels[key] {
			groups = append(groups, group)
			removals = append(removals, key+"-")
		}
	}
	if len(groups) > 0 && o.InventoryGroupLabels != nil {
		step := remedy.Fix("to remove those labels", append([]string{"label", m.Name}, removals...)...)
		at.Notef("%s stays in groups that this inventory does not define: %s; %s", m.Name, strings.Join(groups, ", "), step.Sentence())
	}
}
