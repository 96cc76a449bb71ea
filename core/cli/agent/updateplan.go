package agent

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// versionChange holds a machine's agent version before and after an update.
type versionChange struct {
	from artifact.Contents // as the machine reported it to the plane
	to   addplugins.Recipe
}

func (c versionChange) downgrades() bool {
	return artifact.IsNewerVersion(c.from.AgentVersion, c.to.AgentVersion)
}

func (c versionChange) changes() []wire.FieldChange { return c.from.Changes(c.to.Contents) }

// updatePlan implements agentmaint.PlannedChange. It knows the versions of an update once Plan has succeeded.
type updatePlan struct {
	opts      *updateOptions
	env       *installenv.Env
	installer *agentmaint.Installer
	isDryRun  bool

	agentByMachineID  map[string]wire.MachineAgent // by machine ID
	mayDowngrade      bool                         // the user has agreed, or would be asked if this were not a dry run
	composer          *addplugins.Composer
	archivePathByHash map[string]string // the archives that were saved for orders, by content hash
}

// Plan loads the available artifacts, and stores what the plane knows about each agent. It does not connect to any
// machine.
func (p *updatePlan) Plan(ctx context.Context, agents map[string]wire.MachineAgent) (err error) {
	if err := p.useTeamPlugins(ctx, agents); err != nil {
		return err
	}
	if p.composer, err = p.env.ArtifactComposer(); err != nil {
		return err
	}
	p.agentByMachineID = agents
	p.archivePathByHash = map[string]string{}
	for _, name := range p.opts.allowedPluginLosses.Remove {
		if !mayHavePlugin(agents, name) {
			p.env.Call.Notef("warning: none of the machines has the plugin %s", name)
		}
	}

	return nil
}

// useTeamPlugins selects the team's pins, and offers to fetch those that the agents need.
func (p *updatePlan) useTeamPlugins(ctx context.Context, agents map[string]wire.MachineAgent) error {
	plane, err := p.env.Call.Factory.Plane()
	if err != nil {
		return err
	}
	if p.isDryRun || p.opts.confirmsDowngrade { // --yes asks for no prompt, but agrees to no plugin
		p.env.UseTeamPlugins(plane.Team())
		return nil
	}

	var platforms []installenv.Platform
	for _, agent := range agents {
		platforms = append(platforms, installenv.Platform{OS: agent.OS, Arch: agent.Arch})
	}
	return p.env.OfferPluginSync(ctx, plane, platforms)
}

// mayHavePlugin reports whether an agent has the plugin, or does not report its plugins.
func mayHavePlugin(agents map[string]wire.MachineAgent, plugin string) bool {
	for _, agent := range agents {
		if !reportsPlugins(agent) || artifact.ContentsReportedByPlane(agent).HasPlugin(plugin) {
			return true
		}
	}
	return false
}

// versionChangeFor returns the versions for a machine with this agent. If the error is nil, both are known, and the update
// is allowed or skipped.
func (p *updatePlan) versionChangeFor(agent wire.MachineAgent) (versionChange, error) {
	if !artifact.SupportedPlatform(agent.OS, agent.Arch) {
		return versionChange{}, errNoPlatform
	}

	to, err := p.composer.RecipeWithAllPlugins(agent.OS, agent.Arch, p.opts.allowedPluginLosses.Remove...)
	if err != nil {
		return versionChange{}, err
	}

	from := artifact.ContentsReportedByPlane(agent)
	if step := (versionChange{from, to}); p.skips(step) {
		return step, nil
	}
	if err := from.CheckPluginsKept(to.Contents, agent.ServiceManager, to.AllowedLosses(from, p.opts.allowedPluginLosses)); err != nil {
		return versionChange{}, err
	}

	return versionChange{from, to}, nil
}

// skips reports whether a machine keeps its agent because that is newer.
func (p *updatePlan) skips(step versionChange) bool { return step.downgrades() && !p.mayDowngrade }

var errNoPlatform = errors.New("the machine has not reported its platform")

// describeDryRun says what a dry run would do to a machine.
func (p *updatePlan) describeDryRun(m lookup.Machine) string {
	step, err := p.versionChangeFor(p.agentByMachineID[m.ID])
	switch {
	case err == errNoPlatform:
		return "would update"
	case fault.CodeOf(err) == artifact.CodePluginKept, fault.CodeOf(err) == artifact.CodeRefused:
		return "would be refused, because " + fault.Of(err).Msg
	case fault.CodeOf(err) == plugin.CodeNotSynced:
		return "would need fleet plugin sync, because " + fault.Of(err).Msg
	case err != nil:
		return "would update, but " + fault.Of(err).Msg
	case p.skips(step):
		return fmt.Sprintf("would keep %s, which is newer than %s; --yes downgrades it", step.from, step.to.AgentVersion)
	case len(step.changes()) == 0:
		return "would keep " + step.to.String()
	case step.from.String() == step.to.String():
		return "would update to another build of " + step.to.String()
	case step.downgrades():
		return fmt.Sprintf("would update from %s to the older %s", step.from, step.to)
	}

	return fmt.Sprintf("would update from %s to %s", step.from, step.to)
}

func (p *updatePlan) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	outcome, err := p.installer.RunOnMachine(ctx, one, "updated",
		func(ctx context.Context, in *install.Env, link localstate.Link) (*wire.InstallResult, error) {
			in.AllowDowngrade = p.mayDowngrade
			return p.opts.updateMachine(ctx, in, link)
		})
	if kept, ok := errors.AsType[*install.NewerAgentError](err); ok {
		skipped := fanout.TextOutcome(one, kept.Error())
		skipped.JSONDocument = outcome.JSONDocument
		skipped.Changed = new(false)
		skipped.NotAttempted = true
		return skipped, nil
	}
	if f := fault.Of(err); f != nil && f.Code == wire.CodeDeferred {
		err = f.WithHint("%s", rewriteHintWithUserArgs(p.env.Call.Call, f.Hint))
	}
	return outcome, err
}

// updateCommandPattern matches the commands that the installer suggests for a deferred update.
var updateCommandPattern = regexp.MustCompile(`fleet update \S+( --now| --wait)+`)

// rewriteHintWithUserArgs makes a hint's commands repeat the user's machines and flags, so that following it keeps --canary.
func rewriteHintWithUserArgs(c *command.Call, hint string) string {
	return updateCommandPattern.ReplaceAllStringFunc(hint, func(plain string) string {
		var added []command.RerunChange
		for _, name := range strings.Split(plain, " --")[1:] {
			added = append(added, command.WithFlag(name))
		}
		return c.RerunCommand(added...)
	})
}

// Preview says what a dry run would do to a machine, in words and for JSON.
func (p *updatePlan) Preview(m lookup.Machine) (string, []wire.FieldChange) {
	step, _ := p.versionChangeFor(p.agentByMachineID[m.ID])
	if p.skips(step) {
		return p.describeDryRun(m), nil
	}
	return p.describeDryRun(m), step.changes()
}

// maxNamedDowngrades limits how many machines the downgrade warning names.
const maxNamedDowngrades = 5

// Confirm warns if the update would downgrade machines. At a terminal it asks whether to continue. A script without --yes
// skips those machines.
func (p *updatePlan) Confirm(ctx context.Context, machines []lookup.Machine) error {
	c := p.env.Call
	if !p.opts.confirmsDowngrade && !c.CanPrompt() {
		return nil
	}

	var older []string
	for _, m := range machines {
		if step, _ := p.versionChangeFor(p.agentByMachineID[m.ID]); step.downgrades() {
			older = append(older, fmt.Sprintf("%s from %s to %s", m.DisplayName(), step.from, step.to))
		}
	}

	if len(older) == 0 {
		return nil
	}

	named := strings.Join(older[:min(len(older), maxNamedDowngrades)], ", ")
	if len(older) > maxNamedDowngrades {
		named += ", …"
	}

	c.Notef("this downgrades the agent on %s: %s", phrase.CountWithNoun(len(older), "machine", "machines"), named)
	if p.opts.confirmsDowngrade {
		return nil
	}

	agreed, err := c.Confirm(ctx, "Downgrade (yes/no)? ")
	if err != nil || agreed {
		p.mayDowngrade = agreed
		return err
	}

	return fault.New(fault.Refused, "downgrade_declined", "no machine was changed").
		WithHint("your copy of fleet ships an older agent; upgrade fleet, or point FLEET_ARTIFACT_DIR at newer artifacts")
}
