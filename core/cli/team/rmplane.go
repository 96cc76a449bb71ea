package team

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/teamcall"
	"fleet.example/fleet/core/workstation/view"
)

// removeAtPlane locks the person, or removes the keys and all that they added. It finds the person by name and by key, because the names in the
// team and at the plane can differ. With a whole member, it also ends a job's token or a person's unused admissions.
func (r *removeOptions) removeAtPlane(ctx context.Context, c *command.Call, p *operator.Plane) error {
	client, err := ask.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	persons, err := client.Persons(ctx)
	if err != nil {
		return err
	}
	former := r.FormerKeys(p.Team())
	for _, person := range persons.Persons {
		if r.Fingerprint == "" && person.Name == r.Name {
			if _, err := client.LockPerson(ctx, person.Name); err != nil {
				return fault.Of(err).WithHint("as an owner of the plane, run: fleet person lock %s", r.Name)
			}
			c.Notef("locked %s at the plane", person.Name)
			continue
		}
		for _, key := range person.Keys {
			if !team.GoesWith(p.Team(), key, former...) {
				continue
			}
			if _, err := client.RemoveKey(ctx, person.Name, key.Fingerprint); err != nil {
				return err
			}
			c.Notef("removed the key %s of %s at the plane", key.Fingerprint, person.Name)
		}
	}
	if r.Fingerprint != "" {
		return nil
	}
	if !slices.ContainsFunc(persons.Persons, func(p wire.Person) bool { return p.Name == r.Name }) {
		return endToken(ctx, c, client, r.Name)
	}
	return r.withdrawAdmissions(ctx, c, p, client)
}

// endToken deletes the token that has the name of a job.
func endToken(ctx context.Context, c *command.Call, client *planeclient.Client, name string) error {
	_, err := client.DeleteToken(ctx, name)
	switch {
	case fault.CodeOf(err) == wire.CodeNotFound:
		c.Notef("the plane has no person or token %s; if it is a job whose token has another name, end that too: fleet token ls", name)
		return nil
	case err == nil:
		c.Notef("ended the token %s at the plane", name)
	}
	return err
}

// withdrawAdmissions deletes the person's machines that have not joined. The person must be locked, so that no further
// one appears.
func (r *removeOptions) withdrawAdmissions(ctx context.Context, c *command.Call, p *operator.Plane, client *planeclient.Client) error {
	var unused []wire.Machine
	_, err := client.EachMachine(ctx, wire.MachineFilter{Owner: r.Name, Presence: wire.Never}, func(m wire.Machine, _ int) error {
		if m.Admission != nil {
			unused = append(unused, m)
		}
		return nil
	})
	if err != nil || len(unused) == 0 {
		return err
	}
	for _, m := range unused {
		if _, err := client.Delete(ctx, m.ID); err != nil {
			return err
		}
		c.Notef("withdrew the unused admission of %s", view.MachineName(m.Name, m.ID))
		if err := p.ForgetMachines(ctx, m.ID); err != nil {
			return err
		}
	}
	// Save at once, because the removal waits for each machine that the directory has.
	text := *c
	text.JSON = false
	text.JSONLines = false
	return team.Save(ctx, teamcall.Session(&text, p, r.Sync.OrOrder.SignKey))
}

// reportsWithin is how long fleet waits for the reports of machines that have just changed their signers.
const reportsWithin = 20 * time.Second

// awaitRemains returns where the removed keys are still accepted. A machine reports its signers some seconds after their
// change, so it waits for those that r.Sync has just given the list.
func (r *removeOptions) awaitRemains(ctx context.Context, c *command.Call, p *operator.Plane) (team.Remains, error) {
	return r.awaitReports(ctx, func() (team.Remains, error) { return findRemains(ctx, c, p) })
}

func (r *removeOptions) awaitReports(ctx context.Context, find func() (team.Remains, error)) (team.Remains, error) {
	end := time.Now().Add(reportsWithin)
	for {
		remains, err := find()
		if r.Since.IsZero() { // otherwise the list can also have removed the people whom a thief had added
			remains.FormerKeys = slices.DeleteFunc(remains.FormerKeys, func(key team.FormerKey) bool { return key.Person != r.Name })
		}
		if err != nil || !r.expectsReport(remains) || time.Now().After(end) || !backoff.Sleep(ctx, 500*time.Millisecond) {
			return remains, err
		}
	}
}

// expectsReport reports whether the next report of a machine can shorten the remains.
func (r *removeOptions) expectsReport(remains team.Remains) bool {
	canConfirm := func(machine string) bool {
		return r.Sync.hasGiven(machine) && !slices.Contains(remains.OlderAgents, machine)
	}
	return slices.ContainsFunc(remains.FormerKeys, func(key team.FormerKey) bool {
		return slices.ContainsFunc(key.Still, r.Sync.hasGiven) || slices.ContainsFunc(key.Maybe, canConfirm)
	})
}
