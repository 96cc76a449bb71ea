package team

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// Removal takes a member, or one key of a member, out of a team.
type Removal struct {
	Name        string
	Fingerprint string // the key, or "" for all keys of the member
	Distrust    bool   // drop the links and pins that the keys have chosen
	Sync        Sync
}

// RemoveFromList does nothing if an earlier run has removed the member or the key.
func (r *Removal) RemoveFromList(ctx context.Context, c *command.Call, p *operator.Plane) error {
	editor, err := Edit(ctx, c, p, r.Sync.OrOrder.SignKey)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.RequireAdmin(); err != nil {
		return err
	}
	v := &editor.Accepted.View
	keys := r.keys(v)
	switch {
	case len(keys) > 0:
	case len(r.formerKeys(v)) > 0:
		return nil
	case r.Fingerprint != "":
		return fault.New(fault.NotFound, wire.CodeNotFound, "%s has no key %s", r.Name, r.Fingerprint).WithHint("fleet team status lists the keys")
	default:
		return noMember(r.Name)
	}
	list := v.List.Clone()
	member := list.Member(r.Name)
	list.Returned = slices.DeleteFunc(list.Returned, func(fingerprint string) bool { return slices.Contains(keys, fingerprint) })
	for _, fingerprint := range keys {
		member.Keys = slices.DeleteFunc(member.Keys, isLineOf(fingerprint))
		list.Former = append(list.Former, teamlist.Former{Name: r.Name, Fingerprint: fingerprint, At: time.Now().UTC().Truncate(time.Millisecond)})
	}
	list.Members = slices.DeleteFunc(list.Members, func(m teamlist.Member) bool { return len(m.Keys) == 0 })
	if r.Fingerprint != "" && list.Member(r.Name) == nil {
		return fault.New(fault.Refused, wire.CodeConflict, "%s would have no key left", r.Name).
			WithHint("first add the key that stays, with fleet team add %[1]s --key FILE, or remove the member: fleet team rm %[1]s", r.Name)
	}
	if err := editor.ReplaceList(ctx, list, !r.Distrust); err != nil {
		return err
	}
	if !c.WantsJSON() {
		c.Notef("list %d removes these keys of %s: %s", list.Number+1, r.Name, strings.Join(keys, ", "))
	}
	return nil
}

// keys returns the fingerprints to remove. A key that was added with a removed key goes too, because a thief may have
// added it.
func (r *Removal) keys(v *teamdir.View) (keys []string) {
	for _, person := range v.People {
		for _, key := range person.Keys {
			chosen := r.Fingerprint == "" || key.Fingerprint == r.Fingerprint || slices.Contains(keys, key.AddedWith)
			if person.Name == r.Name && chosen {
				keys = append(keys, key.Fingerprint)
			}
		}
	}
	return keys
}

// formerKeys returns the removed keys of the member. With --key, there are none unless that key is among them.
func (r *Removal) formerKeys(v *teamdir.View) (keys []string) {
	for _, f := range v.List.Former {
		if f.Name == r.Name {
			keys = append(keys, f.Fingerprint)
		}
	}
	if r.Fingerprint != "" && !slices.Contains(keys, r.Fingerprint) {
		return nil
	}
	return keys
}

// RemoveAtPlane locks the person, or removes the keys and all that they added. It finds the person by name and by key, because the names in the
// team and at the plane can differ. With a whole member, it also ends a job's token or a person's unused admissions.
func (r *Removal) RemoveAtPlane(ctx context.Context, c *command.Call, p *operator.Plane) error {
	client, err := ask.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	persons, err := client.Persons(ctx)
	if err != nil {
		return err
	}
	former := r.formerKeys(p.Team())
	for _, person := range persons.Persons {
		if r.Fingerprint == "" && person.Name == r.Name {
			if _, err := client.LockPerson(ctx, person.Name); err != nil {
				return fault.Of(err).WithHint("as an owner of the plane, run: fleet person lock %s", r.Name)
			}
			c.Notef("locked %s at the plane", person.Name)
			continue
		}
		for _, key := range person.Keys {
			if !goesWith(p.Team(), key, former...) {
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
func (r *Removal) withdrawAdmissions(ctx context.Context, c *command.Call, p *operator.Plane, client *planeclient.Client) error {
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
	return Save(ctx, &text, p, r.Sync.OrOrder.SignKey)
}

// reportsWithin is how long fleet waits for the reports of machines that have just changed their signers.
const reportsWithin = 20 * time.Second

// AwaitReports returns where the removed keys are still accepted. A machine reports its signers some seconds after their
// change, so it waits for those that r.Sync has just given the list.
func (r *Removal) AwaitReports(ctx context.Context, c *command.Call, p *operator.Plane) (Remains, error) {
	return r.awaitReports(ctx, func() (Remains, error) { return FindRemains(ctx, c, p) })
}

func (r *Removal) awaitReports(ctx context.Context, find func() (Remains, error)) (Remains, error) {
	end := time.Now().Add(reportsWithin)
	for {
		remains, err := find()
		remains.FormerKeys = slices.DeleteFunc(remains.FormerKeys, func(key FormerKey) bool { return key.Person != r.Name })
		if err != nil || !r.expectsReport(remains) || time.Now().After(end) || !backoff.Sleep(ctx, 500*time.Millisecond) {
			return remains, err
		}
	}
}

// expectsReport reports whether the next report of a machine can shorten the remains.
func (r *Removal) expectsReport(remains Remains) bool {
	canConfirm := func(machine string) bool {
		return r.Sync.gave(machine) && !slices.Contains(remains.OlderAgents, machine)
	}
	return slices.ContainsFunc(remains.FormerKeys, func(key FormerKey) bool {
		return slices.ContainsFunc(key.Still, r.Sync.gave) || slices.ContainsFunc(key.Maybe, canConfirm)
	})
}
