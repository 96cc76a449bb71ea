package install

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/release/releasing"
)

// question prints the given lines, the last of which is a prompt, and waits for a yes or no answer.
type question func(ctx context.Context, lines ...string) (bool, error)

// asker returns a function that calls pause() and then prompts the person. It returns nil if the
// command must not prompt. "yes" is the value of --yes.
func asker(c *command.Call, yes bool, pause func()) question {
	if !c.Interactive() || c.WantsJSON() || yes {
		return nil
	}
	return func(ctx context.Context, lines ...string) (bool, error) {
		pause()
		for _, l := range lines[:len(lines)-1] {
			c.Notef("%s", l)
		}
		return c.Confirm(ctx, lines[len(lines)-1]+" (yes/no)? ")
	}
}

// replacer handles existing machines with the same name as a new machine. It runs after the install, so a
// failed install never deletes the old machine.
type replacer struct {
	plane  *operator.Plane
	client *planeclient.Client
	links  []operator.Link // read before the install, because the install overwrites the old link
	ask    question        // nil if fleet must not prompt
	// beforeDelete records the versions that the old machine has proved.
	beforeDelete func(context.Context)
}

func newReplacer(c *command.Call, p *operator.Plane, client *planeclient.Client, prompt question) replacer {
	var once sync.Once // the hosts of one command are installed concurrently
	record := func(ctx context.Context) { once.Do(func() { releasing.RecordVerdicts(ctx, c, "") }) }
	return replacer{plane: p, client: client, links: ask.KnownLinks(p), ask: prompt, beforeDelete: record}
}

// settle resolves name clashes between the new machine m and existing machines. If m appears to be a reinstall
// of an existing machine, settle deletes the old record with the person's consent. Other clashes only produce a
// note.
func (r replacer) settle(ctx context.Context, m wire.Machine, o install.Options, notef func(string, ...any)) (err error) {
	for _, old := range ask.Namesakes(ctx, r.client, r.links, m.ID, m.Name) {
		replace := precedes(old, m, o)
		if replace && r.ask != nil {
			if replace, err = r.ask(ctx, old.String()+".", "Delete that machine at the plane, so that the new one replaces it"); err != nil {
				return err
			}
		} else if replace && !o.Replace {
			notef("%s; to replace it with the new machine, run: fleet delete %s", old.String(), old.ID)
			continue
		}
		if !replace {
			notef("%s", old.Advice())
			continue
		}
		r.beforeDelete(ctx)
		if _, err := r.client.Delete(ctx, old.ID); err != nil {
			return fmt.Errorf("%s is admitted, but fleet cannot delete the old machine %s: %w", m.ID, old.ID, err)
		}
		if err := r.plane.Machines().Forget(ctx, old.ID); err != nil {
			return err
		}
		notef("deleted the old machine %s", old.ID)
	}
	return nil
}

// precedes reports whether m appears to be a reinstall that replaces the machine "old". o.Host is "" for a
// machine that was approved by its code.
func precedes(old ask.Namesake, m wire.Machine, o install.Options) bool {
	if old.Owner != m.Owner {
		return false
	}
	if l := old.Link; l != nil && o.Host != "" {
		return l.Host == o.Host && slices.Equal(l.SSHArgs, o.SSH.Args()) && l.Scope == m.Agent.Scope
	}
	return o.Name == m.Name && !install.Running(old.Machine)
}
