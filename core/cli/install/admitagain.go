package install

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

const againHelp = `After you restore the server, --again brings back the team's machines that joined after the backup.
It writes no file: each machine asks by itself, and keeps its ID, labels and keys.`

// admitAgain implements --again (R57). It admits every machine that it can, so that one absent device does not hold up the rest.
func (opts *admitOptions) admitAgain(ctx context.Context, c *factory.Call, names []string) error {
	for _, f := range c.Typed() {
		if opts.newMachineFlags.Has(f.Name) {
			return fault.Usagef("cannot use --%s with --again", f.Name)
		}
	}

	p, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	readmitter, err := newReadmitter(ctx, c, client)
	if err != nil {
		return err
	}

	var requests []wire.AdmitRequest
	var failures []error
	for _, name := range names {
		req, err := readmissionOf(ctx, client, readmitter, name)
		switch {
		case errors.Is(err, errAtPlane) && opts.skipExisting:
			c.Notef("skipped %s, which is already admitted; if that device is still unauthorized, another one has its ID", name)
		case err != nil:
			failures = append(failures, err)
		case !slices.ContainsFunc(requests, func(r wire.AdmitRequest) bool { return r.Again.Machine == req.Again.Machine }):
			requests = append(requests, req)
		}
	}

	if err := confirmReadmissions(ctx, c, p, client, requests); err != nil {
		return err
	}

	if len(requests) > 0 && c.Interactive() { // during the prompt, a colleague may have deleted a machine, or a copy may have asked
		c.Factory.Fetch(p)
		if readmitter, err = newReadmitter(ctx, c, client); err != nil {
			return err
		}
	}

	plane := keyring.Admitter{Client: client, Call: c.Call, Plane: p}
	doc := admissionsDoc{Schema: schemaAdmissions, Admissions: []admissionDoc{}}
	for _, req := range requests {
		id := req.Again.Machine
		if err := readmit(ctx, plane, readmitter, id); err != nil {
			failures = append(failures, fmt.Errorf("cannot admit %s again: %w", phrase.MachineName(req.Name, id), err))
			continue
		}

		doc.Admissions = append(doc.Admissions, admissionDoc{Machine: id, Name: req.Name, MachineRef: wire.RefTo(id, req.Name)})
		if !c.WantsJSON() {
			c.Stdout.Printf("%s  %s  admitted again\n", id, req.Name)
		}
	}

	if len(doc.Admissions) > 0 {
		c.Notef("Each machine returns at its next check-in. After that, to see which keys and releases it has missed, run: fleet")
	}
	if len(failures) > 0 {
		return lastFailure(c.Call, failures)
	}
	return c.Show(doc, nil, func() error { return nil })
}

// readmit decides by what the readmitter knows now, not by what the user saw before the prompt.
func readmit(ctx context.Context, plane keyring.Admitter, r team.Readmitter, id string) error {
	entry, err := r.Entry(id)
	if err != nil {
		return err
	}
	req, err := r.Request(entry)
	if err == nil {
		_, err = plane.Admit(ctx, req)
	}
	return err
}

// lastFailure prints all failures but the one that it returns.
func lastFailure(c *command.Call, failures []error) error {
	last := len(failures) - 1
	for _, err := range failures[:last] {
		c.Notef("fleet: %s", fault.Of(err).Msg)
	}
	return failures[last]
}

// newReadmitter fails unless the team's entries are up to date, because a colleague may have deleted a machine.
func newReadmitter(ctx context.Context, c *factory.Call, client *planeclient.Client) (r team.Readmitter, _ error) {
	p, err := teamautosave.Plane(c)
	if err != nil {
		return r, err
	}

	v := p.Team()
	if err := v.Mode().RequireChain("--again"); err != nil {
		return r, err
	}
	if err := c.Factory.ExchangeError(); err != nil {
		return r, fmt.Errorf("cannot check whether a colleague has deleted the machine: %w", err)
	}
	if v.WithholdsList() {
		return r, fault.New(fault.Refused, team.CodeForked, "the team's member list has forked or is incomplete, so deletions may be missing").
			WithSteps(remedy.Look("", "team", "status"))
	}

	r = team.Readmitter{PlaneURL: p.URL(), Now: time.Now()}
	if r.Entries, err = c.Factory.Dirs.TeamMachines(v); err != nil {
		return r, err
	}
	if r.Unsaved, err = p.Changes().All(); err != nil {
		return r, err
	}

	list, err := client.Readmissions(ctx)
	if list.Crowded { // a refusal would let any stranger keep all machines out
		c.Notef("fleet: warning: the plane is flooded with requests, so it may have dropped a machine's own request and kept a copy's")
	}
	r.Requests = list.Requests
	return r, err
}

var errAtPlane = errors.New("the plane already has this machine")

// readmissionOf asks the plane about the ID only to explain a refusal, which the plane enforces itself.
func readmissionOf(ctx context.Context, client *planeclient.Client, r team.Readmitter, name string) (wire.AdmitRequest, error) {
	entry, err := r.Entry(name)
	if err != nil {
		return wire.AdmitRequest{}, err
	}

	row, err := client.Machine(ctx, entry.ID)
	switch {
	case err == nil && row.Admission == nil:
		return wire.AdmitRequest{}, fault.New(fault.Refused, wire.CodeConflict, "cannot admit %s again: %w", name, errAtPlane).
			WithSteps(remedy.Look("--skip-existing skips such machines; to see its state", "show", entry.ID))
	case err != nil && fault.CodeOf(err) != wire.CodeNotFound:
		return wire.AdmitRequest{}, err
	}

	return r.Request(entry)
}

// confirmReadmissions shows the machines, and what fleet cannot verify about them.
func confirmReadmissions(ctx context.Context, c *factory.Call, p *localstate.Plane, client *planeclient.Client, requests []wire.AdmitRequest) error {
	if len(requests) == 0 {
		return nil
	}

	loggedOut, err := team.MembersLoggedOut(ctx, p.Team(), client)
	if err != nil {
		return err
	}

	c.Notef("Asking with the key that the team has recorded:")
	for _, req := range requests {
		c.Notef("  %s  %s  %s", req.Again.Machine, req.Name, phrase.Pairs(req.Labels))
	}

	c.Notef("A copy of a machine's disk has that key too, and can ask in its place.")
	switch {
	case !p.Membership().FollowsDepot():
		c.Notef("fleet knows only the deletions in %s, so pull it first.", p.Team().Dir)
	case len(p.Team().People) > 1:
		c.Notef("If a colleague deleted one of them after the backup, you may find out only after they run: fleet login && fleet")
	}
	if len(loggedOut) > 0 {
		c.Notef("These members have not logged in since the restore, or their sessions have ended: %s", phrase.Names(loggedOut))
	}

	return c.Agree(ctx, false, "Admit "+phrase.Count(len(requests), "machine", "machines")+" again (yes/no)? ")
}
