package agent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/upkeep"
	"fleet.example/fleet/core/workstation/view"
)

// versionStep says from which version to which an update takes a machine.
type versionStep struct {
	from string // as the machine reported it to the plane
	to   string
}

func (s versionStep) downgrades() bool { return artifact.Newer(s.from, s.to) }

// updatePlan implements upkeep.Planned. It knows the versions of an update once Plan has succeeded.
type updatePlan struct {
	opts      *updateOptions
	env       *env.Env
	installer *upkeep.Installer

	agents  map[string]wire.MachineAgent // by machine ID
	signers artifact.Signers
	targets map[string]updateTarget // by platform
}

// updateTarget is the artifact for a platform, or the reason why this computer has none.
type updateTarget struct {
	*artifact.Artifact
	err error
}

// Plan finds the artifacts for the agents, without connecting to a machine.
func (p *updatePlan) Plan(_ context.Context, agents map[string]wire.MachineAgent) error {
	signers, err := p.env.Signers()
	if err != nil {
		return err
	}
	p.agents = agents
	p.signers = signers
	p.targets = map[string]updateTarget{}
	for _, agent := range agents {
		platform := platformOf(agent)
		if _, known := p.targets[platform]; known || !artifact.SupportedPlatform(agent.OS, agent.Arch) {
			continue
		}
		found, err := artifact.Find(p.env.ArtifactDirs(), agent.OS, agent.Arch, signers)
		p.targets[platform] = updateTarget{found, err}
	}
	return nil
}

func platformOf(agent wire.MachineAgent) string { return agent.OS + "/" + agent.Arch }

// step returns the versions for a machine with this agent. If the error is nil, both are known.
func (p *updatePlan) step(agent wire.MachineAgent) (versionStep, error) {
	target, known := p.targets[platformOf(agent)]
	if !known {
		return versionStep{}, errNoPlatform
	}
	if target.err != nil {
		return versionStep{}, target.err
	}
	return versionStep{from: view.Clean(agent.Version), to: target.Manifest.Version}, nil
}

var errNoPlatform = errors.New("the machine has not reported its platform")

// words says what a dry run would do to a machine.
func (p *updatePlan) words(m fanout.Machine) string {
	step, err := p.step(p.agents[m.ID])
	switch {
	case err == errNoPlatform:
		return "would update"
	case err != nil:
		return "would update, but " + fault.Of(err).Msg
	case step.from == step.to:
		return "would keep " + step.to
	case step.downgrades():
		return fmt.Sprintf("would update from %s to the older %s", step.from, step.to)
	}
	return fmt.Sprintf("would update from %s to %s", step.from, step.to)
}

func (p *updatePlan) OverSSH(ctx context.Context, one *fanout.One) (fanout.Outcome, error) {
	return p.installer.Do(ctx, one, "updated", p.opts.update)
}

// Preview says what a dry run would do to a machine, in words and for JSON.
func (p *updatePlan) Preview(m fanout.Machine) (string, []wire.FieldChange) {
	step, _ := p.step(p.agents[m.ID])
	if step.from == step.to {
		return p.words(m), nil
	}
	return p.words(m), []wire.FieldChange{{Field: "version", From: step.from, To: step.to}}
}

// watchedUpdate is the script of an update whose new version must stay up for $1. An agent without --stay-up installs the
// new version, which then watches itself.
const watchedUpdate = `period=$1; shift
watches() { "$FLEET_AGENTD" help update | grep -q -e --stay-up; }
watches || "$FLEET_AGENTD" update "$@" || exit
watches || exit 0
exec "$FLEET_AGENTD" update --stay-up "$period" "$@"`

// AsOrder returns the order that updates a machine with this agent. The artifact travels through the depot.
//
// This computer has verified the artifact, as for an update over SSH, so the order names the keys that it trusts. The
// plane can deliver the order after a later update, so the machine refuses a downgrade that nobody has asked for.
func (p *updatePlan) AsOrder(agent wire.MachineAgent) (upkeep.Order, error) {
	step, err := p.step(agent)
	if err != nil {
		return upkeep.Order{}, err
	}
	needless := ""
	if step.from == step.to {
		needless = "already runs " + step.to
	}
	if needless != "" && !upkeep.IsNewAgent(agent) {
		return upkeep.Order{Needless: needless}, nil
	}
	archive, err := filepath.Abs(p.targets[platformOf(agent)].Path)
	if err != nil {
		return upkeep.Order{}, err
	}
	manifest := strings.TrimSuffix(archive, ".tar.gz") + ".json"
	args := []string{"--signed-by", string(p.signers.Format())}
	if !step.downgrades() {
		args = append(args, "--no-downgrade")
	}
	args = append(args, filepath.Base(manifest))
	order := upkeep.AgentdOrder(append([]string{"update"}, args...)...)
	if p.opts.stayUp > 0 {
		order = upkeep.ShellOrder(watchedUpdate, append([]string{p.opts.stayUp.String()}, args...)...)
	}
	order.Bring = batch.ChooseFiles(manifest, manifest+".sig", archive)
	order.Kind = wire.KindUpdate
	order.Alone = true
	order.Replaces = "fleet-update"
	order.Needless = needless
	return order, upkeep.RequireNewAgent(agent)
}

// namedDowngrades is the most machines that the warning about a downgrade names.
const namedDowngrades = 5

// Confirm warns if the update takes machines to an older version, and asks a person at a terminal whether
// to go on. A script cannot be asked, and gets only the warning.
func (p *updatePlan) Confirm(ctx context.Context, machines []fanout.Machine) error {
	c := p.env.Call
	var older []string
	for _, m := range machines {
		if step, _ := p.step(p.agents[m.ID]); step.downgrades() {
			older = append(older, fmt.Sprintf("%s from %s to %s", m.Label(), step.from, step.to))
		}
	}
	if len(older) == 0 {
		return nil
	}
	named := strings.Join(older[:min(len(older), namedDowngrades)], ", ")
	if len(older) > namedDowngrades {
		named += ", …"
	}
	c.Notef("this takes %s to an older version: %s", view.Count(len(older), "machine", "machines"), named)
	if p.opts.yes || !c.Interactive() || c.WantsJSON() {
		return nil
	}
	agreed, err := c.Confirm(ctx, "Downgrade (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "downgrade_declined", "no machine was changed").
		WithHint("this fleet has the older version; install a newer fleet, or point FLEET_ARTIFACT_DIR at newer artifacts")
}
