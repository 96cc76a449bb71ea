package host

import (
	"context"
	"fmt"
	"strings"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// versionStep says from which version to which an update takes a machine.
type versionStep struct {
	from string // as the machine reported it to the plane
	to   string
	err  error // why this computer has no version for the machine
}

func (s versionStep) downgrades() bool { return artifact.Newer(s.from, s.to) }

// updatePlan holds the step of each machine, by ID. It lacks a machine that has not reported its platform.
type updatePlan map[string]versionStep

// planUpdate finds the steps without connecting to a machine.
func planUpdate(ctx context.Context, e *env, machines []fanout.Machine) (updatePlan, error) {
	signers, err := e.signers()
	if err != nil {
		return nil, err
	}
	agents, err := reportedAgents(ctx, e, machines)
	if err != nil {
		return nil, err
	}
	plan := updatePlan{}
	targets := map[string]versionStep{} // by platform, because verifying an artifact reads all of it
	for id, agent := range agents {
		platform := agent.OS + "/" + agent.Arch
		step, known := targets[platform]
		if !known {
			var found *artifact.Artifact
			found, step.err = artifact.Find(e.artifactDirs(), agent.OS, agent.Arch, signers)
			if step.err == nil {
				step.to = found.Manifest.Version
			}
			targets[platform] = step
		}
		step.from = view.Clean(agent.Version)
		plan[id] = step
	}
	return plan, nil
}

// reportedAgents returns what the machines have told the plane about their agents, by ID.
func reportedAgents(ctx context.Context, e *env, machines []fanout.Machine) (map[string]wire.MachineAgent, error) {
	_, client, err := e.plane()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ids := make([]string, len(machines))
	for i, m := range machines {
		ids[i] = m.ID
	}
	rows, err := client.Resolve(ctx, ids)
	if err != nil {
		return nil, err
	}
	agents := map[string]wire.MachineAgent{}
	for id, m := range rows {
		if artifact.SupportedPlatform(m.Agent.OS, m.Agent.Arch) {
			agents[id] = m.Agent
		}
	}
	return agents, nil
}

// preview returns the result of a dry run for one machine.
func (p updatePlan) preview(_ context.Context, o *fanout.One) (fanout.Outcome, error) {
	if o.Link == nil {
		return fanout.Outcome{}, fanout.NoDestination(o.Call, o.Machine)
	}
	step, known := p[o.ID]
	var outcome fanout.Outcome
	switch {
	case !known:
		outcome.Words = "would update"
	case step.err != nil:
		outcome.Words = "would update, but " + fault.Of(step.err).Msg
	case step.from == step.to:
		outcome.Words = "would keep " + step.to
	default:
		outcome.Words = fmt.Sprintf("would update from %s to %s", step.from, step.to)
		if step.downgrades() {
			outcome.Words += ", which is older"
		}
		outcome.Changes = []wire.FieldChange{{Field: "version", From: step.from, To: step.to}}
	}
	outcome.Show = func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s  %s\n", o.ID, o.Name, outcome.Words)
		return err
	}
	return outcome, nil
}

// namedDowngrades is the most machines that the warning about a downgrade names.
const namedDowngrades = 5

// confirmDowngrades warns if the update takes machines to an older version, and asks a person at a terminal whether
// to go on. A script cannot be asked, and gets only the warning.
func (p updatePlan) confirmDowngrades(ctx context.Context, c *command.Call, machines []fanout.Machine, yes bool) error {
	var older []string
	for _, m := range machines {
		if step := p[m.ID]; step.downgrades() {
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
	if yes || !c.Interactive() || c.WantsJSON() {
		return nil
	}
	agreed, err := confirm(ctx, c, "Downgrade (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "downgrade_declined", "no machine was changed").
		WithHint("this fleet has the older version; install a newer fleet, or point FLEET_ARTIFACT_DIR at newer artifacts")
}
