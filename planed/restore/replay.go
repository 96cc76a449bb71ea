package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// chainVerifier reads the entries of an audit log in order. It verifies that they continue the audit log in
// the backup.
type chainVerifier struct {
	head            wire.AuditHead // the last verified entry; initially the backup's last entry
	foundBackupHead bool           // the last entry of the backup was found in the log
	lastEntryAt     *wire.Time
	onNewEntry      func(wire.AuditEntry) error // called for each verified entry that the backup does not have
}

func (c *chainVerifier) add(e wire.AuditEntry) error {
	if !c.foundBackupHead {
		switch {
		case e.Seq == c.head.Seq && e.Hash == c.head.Hash:
			c.foundBackupHead, c.lastEntryAt = true, new(wire.Time(e.At))
			return nil
		case e.Seq == c.head.Seq:
			return fmt.Errorf("entry %d differs from the one in the backup: the log belongs to another plane, or was truncated and then appended to", e.Seq)
		case e.Seq < c.head.Seq:
			return nil
		}
		c.foundBackupHead = e.Seq == c.head.Seq+1 // the log may omit the backup's last entry and start with the next one
	}

	head, err := audit.VerifyNext(c.head, e)
	if err != nil {
		return err
	}

	c.head, c.lastEntryAt = head, new(wire.Time(e.At))
	return c.onNewEntry(e)
}

// replayStore is the part of the store that a replay changes.
type replayStore interface {
	store.Machines
	store.Principals
	store.Persons
	store.JoinTokens
	store.Orders
	rotation.Store
}

// machineOutcome records what has happened to a machine since the backup.
type machineOutcome struct {
	admittedSinceBackup  bool // the machine was admitted or readmitted, so the backup lacks its credential
	credentialPromotions int
	deleted              bool
	credentialRotated    bool   // a rotation was requested or completed
	credentialKind       string // the kind of credential that was last requested or used, if the log says
	suspectedClone       bool   // the machine was a suspected clone
}

type replay struct {
	st                replayStore
	report            *Replayed
	machines          map[string]*machineOutcome
	rotationByKind    map[string]*rotation.State
	machineIDsInOrder []string
	removedPersons    map[string]bool // names of removed persons; later entries with such a name are about somebody else

	unfinishedOrders map[string]*UnfinishedOrder // by subjectWithOrderID
}

// newReplay returns a replay that fills in r.Replayed.
func newReplay(st replayStore, r *Report) *replay {
	r.Replayed = &Replayed{
		DeletedMachines: []string{},
		LockedPersons:   []string{},
		RemovedPersons:  []string{},
		RemovedKeys:     []string{},
		DeletedTokens:   []string{},
		LostMachines:    []LostMachine{},
		NotApplied:      []NotApplied{},
	}
	return &replay{st: st, report: r.Replayed, machines: map[string]*machineOutcome{},
		rotationByKind: map[string]*rotation.State{}, removedPersons: map[string]bool{},
		unfinishedOrders: map[string]*UnfinishedOrder{}}
}

// finish follows the last entry.
func (p *replay) finish(ctx context.Context, now time.Time) error {
	if err := p.markUndoneRotations(ctx, now); err != nil {
		return err
	}
	if err := p.reportUnfinishedOrders(ctx); err != nil {
		return err
	}
	return p.reportLostMachines(ctx)
}

func (p *replay) outcomeFor(id string) *machineOutcome {
	f := p.machines[id]
	if f == nil {
		f = &machineOutcome{}
		p.machines[id] = f
		p.machineIDsInOrder = append(p.machineIDsInOrder, id)
	}
	return f
}

// apply replays an audit entry if it records a deletion, removal, lock, unlock, lowered role or transfer. It also
// tracks what has happened to each machine since the backup.
func (p *replay) apply(ctx context.Context, e wire.AuditEntry) error {
	by := machine.Requester{AuditActor: e.Actor, HasOwnerRole: true}
	kind, name, _ := strings.Cut(e.Subject, ":")
	switch {
	case kind == "machine":
		p.trackUnfinishedOrder(e, name)
		return p.applyMachineEntry(ctx, e, name, by)
	case kind == "material":
		return p.applyRotationEntry(ctx, e, name)
	case kind == "person" && !p.removedPersons[name]:
		return p.applyPersonEntry(ctx, e, name, by)
	case e.Action == "image.retire":
		digest, err := secret.ParseDigest(e.Detail["digest"])
		if err != nil {
			return err
		}
		return ignoreErr(p.st.RevokeImageToken(ctx, digest, by, e.At.Time), store.ErrNotFound)
	case e.Action == "token.delete":
		_, err := p.st.DeleteToken(ctx, name, by, e.At.Time)
		if err == nil {
			p.report.DeletedTokens = append(p.report.DeletedTokens, name)
		}
		return ignoreErr(err, store.ErrNotFound) // the token was created after the backup, or its owner was removed
	}

	return nil
}

func (p *replay) applyMachineEntry(ctx context.Context, e wire.AuditEntry, id string, by machine.Requester) error {
	if strings.HasPrefix(e.Action, "credential.") || e.Action == "machine.request" || e.Action == "machine.clone_suspected" {
		p.outcomeFor(id).recordRotation(e)
	}

	switch e.Action {
	case "machine.admit", "machine.readmit":
		f := p.outcomeFor(id)
		f.admittedSinceBackup, f.credentialPromotions = true, 0
	case "credential.promote":
		p.outcomeFor(id).credentialPromotions++
	case "machine.transfer":
		to := e.Detail["owner"]
		_, err := p.st.EditMachine(ctx, id, store.MachineChange{By: by, At: e.At.Time, TransferTo: &to})
		if errors.Is(err, store.ErrNoPerson) || errors.Is(err, store.ErrLocked) {
			p.reportNotApplied(e, err.Error())
			return nil
		}
		return p.ignoreMissingMachine(err)
	case "machine.delete":
		p.outcomeFor(id).deleted = true
		_, err := p.st.EditMachine(ctx, id, store.MachineChange{By: by, At: e.At.Time, Delete: true})
		if err == nil {
			p.report.DeletedMachines = append(p.report.DeletedMachines, id)
		}
		if errors.Is(err, store.ErrNotFound) {
			return p.addTombstone(ctx, id, by, e.At.Time)
		}
		return p.ignoreMissingMachine(err)
	}

	return nil
}

// addTombstone keeps a machine that was admitted and deleted after the backup from being admitted again (R57). A tombstone
// is a deleted row, so it first creates one whose credential nobody has.
func (p *replay) addTombstone(ctx context.Context, id string, by machine.Requester, at time.Time) error {
	_, err := p.st.Admit(ctx, machine.Admission{By: by, Installation: secret.New("").Digest(), CredentialDigest: secret.New("").Digest(),
		FormerIdentity: &machine.FormerIdentity{ID: id, CredentialGeneration: 1}}, at)
	if err == nil {
		_, err = p.st.EditMachine(ctx, id, store.MachineChange{By: by, At: at, Delete: true})
	}
	return err
}

// ignoreMissingMachine ignores the errors for a machine that is missing from the backup or already deleted, since there is
// nothing to replay for it. It returns other errors unchanged.
func (p *replay) ignoreMissingMachine(err error) error {
	if _, ok := errors.AsType[*store.MachineDeletedError](err); ok {
		return nil
	}
	return ignoreErr(err, store.ErrNotFound)
}

func (p *replay) applyPersonEntry(ctx context.Context, e wire.AuditEntry, name string, by machine.Requester) error {
	change := store.PersonChange{By: by, At: e.At.Time, PersonName: name}
	var list *[]string
	word := name
	switch e.Action {
	case "person.lock":
		change.Lock, list = true, &p.report.LockedPersons
	case "person.unlock":
		change.Unlock = true
	case "person.remove":
		change.Remove, list, p.removedPersons[name] = true, &p.report.RemovedPersons, true
	case "person.role":
		known := wire.IsAssignableRole(e.Detail["role"]) || e.Detail["role"] == wire.RoleLimited
		if !known || !wire.Outranks(e.Detail["from"], e.Detail["role"]) {
			return nil
		}
		change.Role = e.Detail["role"]
	case "person.key_limit":
		p.reportNotApplied(e, "the log does not contain the full key; if the key is still in the team, run fleet team add for it again")
		return nil
	case "person.key_remove":
		word = e.Detail["key"]
		change.RemoveKey, list = word, &p.report.RemovedKeys
	default:
		return nil
	}

	_, err := p.st.ChangePerson(ctx, change)
	if errors.Is(err, store.ErrOwnsMachines) {
		// The person cannot be removed, because they still own machines in the restored store. (The transfer of
		// those machines could not be replayed, since the recipient is not in the backup.) Lock the person
		// instead, which also denies them access.
		p.reportNotApplied(e, "the user was locked instead of removed, because they own machines in the backup")
		change.Remove, change.Lock, list = false, true, &p.report.LockedPersons
		_, err = p.st.ChangePerson(ctx, change)
	}

	switch {
	case errors.Is(err, store.ErrLastOwner):
		// The change would leave no owner who can log in. Skip it, even if its purpose was to remove a stolen key.
		p.reportNotApplied(e, "the backup has no other owner who can log in; if this owner's key may have been stolen, run planed recover-owner --lock-others before you start the plane")
		return nil
	case err == nil && list != nil:
		*list = append(*list, word)
	case err == nil && change.Unlock:
		p.report.LockedPersons = slices.DeleteFunc(p.report.LockedPersons, func(s string) bool { return s == name }) // the person was unlocked again
	}

	return ignoreErr(ignoreErr(err, store.ErrNoPerson), store.ErrNotFound)
}

func (p *replay) reportNotApplied(e wire.AuditEntry, why string) {
	p.report.NotApplied = append(p.report.NotApplied, NotApplied{Seq: e.Seq, Action: e.Action, Subject: e.Subject, Why: why})
}

func ignoreErr(err, what error) error {
	if errors.Is(err, what) {
		return nil
	}
	return err
}

// reportLostMachines adds to the report the machines that the restored plane may no longer recognize. Some of them may still
// be able to reconnect, if they have kept a credential that is in the backup.
func (p *replay) reportLostMachines(ctx context.Context) error {
	for _, id := range p.machineIDsInOrder {
		f := p.machines[id]
		if f.deleted {
			continue
		}

		r, err := p.st.Machine(ctx, id)
		if err := p.ignoreMissingMachine(err); err != nil {
			return err
		}

		lost := LostMachine{Machine: id}
		known := 1 // the machine can still reconnect after this many rotations
		if r != nil {
			lost.Name = r.Name
			if !r.Credential.StagedSecret.IsZero() {
				known = 2
			}
		}

		switch {
		case r == nil:
			lost.Why = "it was admitted after the backup (in a team, run fleet admit " + id + " --again)"
		case f.admittedSinceBackup:
			lost.Why = "it was admitted again after the backup"
		case f.credentialPromotions > known:
			lost.Why = fmt.Sprintf("its credential was rotated %d times after the backup", f.credentialPromotions)
		default:
			continue
		}

		p.report.LostMachines = append(p.report.LostMachines, lost)
	}

	return nil
}
