package restore

import (
	"cmp"
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

// KindCredential is the Undone.Kind of a machine's credential.
const KindCredential = "credential"

// Undone is a rotation that the backup is missing. The audit log contains no secrets, so a replay cannot repeat it.
type Undone struct {
	Kind    string `json:"kind"` // KindCredential, or a kind of material: gate, url or trust
	Machine string `json:"machine,omitempty"`
	Name    string `json:"name,omitempty"`
	// CredentialKind is set if the machine had changed to another kind of credential.
	CredentialKind string `json:"credential_kind,omitempty"`
	Requested      bool   `json:"requested"` // the plane repeats the rotation by itself
}

// material replays an entry on the backup's rotation state of one kind.
func (p *replay) material(ctx context.Context, e wire.AuditEntry, kind string) error {
	if p.materials[kind] == nil {
		state, err := p.st.RotationState(ctx, kind)
		if err != nil {
			return err
		}
		p.materials[kind] = &state
	}
	p.materials[kind].Replay(e)
	return nil
}

// credential notes an entry about the rotation of a machine's credential.
func (f *fate) credential(e wire.AuditEntry) {
	switch e.Action {
	case "machine.clone_suspected":
		f.suspected = true
	case "machine.request":
		if e.Detail["kind"] == wire.RequestRotate {
			f.rotated, f.kind = true, cmp.Or(e.Detail["rung"], f.kind)
		}
	case "credential.rung":
		f.kind = e.Detail["to"]
	case "credential.promote", "credential.key", "credential.revive":
		f.rotated = true
	}
}

// revive marks the undone rotations in the store, where the overview finds them, and adds them to the report.
func (p *replay) revive(ctx context.Context, now time.Time) error {
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust} {
		replayed := p.materials[kind]
		if replayed == nil {
			continue
		}

		_, err := p.st.Steer(ctx, kind, secret.Digest{}, func(s *rotation.State) ([]audit.Event, error) {
			s.Undone = replayed.Undone
			return nil, nil
		})
		if err != nil {
			return err
		}
		if replayed.Revived() {
			p.out.Undone = append(p.out.Undone, Undone{Kind: kind, Requested: kind == wire.MaterialGate})
		}
	}

	for _, id := range p.order {
		if err := p.reviveMachine(ctx, id, now); err != nil {
			return err
		}
	}

	return nil
}

func (p *replay) reviveMachine(ctx context.Context, id string, now time.Time) error {
	f := p.machines[id]
	if !f.rotated && !f.suspected {
		return nil
	}

	kind, _ := machine.ParseKind(f.kind) // an unknown kind keeps the backup's
	revival := machine.Revival{Rotated: f.rotated, Kind: kind, Cloned: f.suspected}
	r, err := p.st.Edit(ctx, id, store.Change{By: machine.By{Actor: actor, Owner: true}, At: now, Revive: &revival})
	if err != nil || !f.rotated {
		return p.unknown(err)
	}

	undone := Undone{Kind: KindCredential, Machine: id, Name: r.Name, Requested: !r.Asked.Rotate.IsZero()}
	if !r.Credential.There() {
		undone.CredentialKind = machine.KindName(r.Credential.Keys.Toward)
	}

	p.out.Undone = append(p.out.Undone, undone)
	return nil
}
