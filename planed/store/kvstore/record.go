package kvstore

import (
	"encoding/json"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/quickjson"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
)

// hexDigest is a digest that is stored as hexadecimal text.
type hexDigest secret.Digest

func (d hexDigest) IsZero() bool                 { return secret.Digest(d).IsZero() }
func (d hexDigest) MarshalText() ([]byte, error) { return []byte(secret.Digest(d).Hex()), nil }
func (d *hexDigest) UnmarshalText(b []byte) error {
	v, err := secret.ParseDigest(string(b))
	*d = hexDigest(v)
	return err
}

// record is the stored form of a machine's row. Rewriting a record drops unknown fields, which is why a store
// refuses data in a newer format.
type record struct {
	Index        uint32                   `json:"index"` // the machine's slot in a bbolt store
	Owner        string                   `json:"owner"`
	Name         string                   `json:"name,omitempty"`
	NamedBy      string                   `json:"named_by,omitempty"`
	Labels       map[string]string        `json:"labels,omitempty"`
	AdmittedAt   time.Time                `json:"admitted_at"`
	Advance      machine.AdvanceAdmission `json:"advance,omitzero"`
	Installation hexDigest                `json:"installation,omitzero"`
	Credential   credential               `json:"credential"`
	Reported     machine.Reported         `json:"told,omitzero"`
	Logs         time.Time                `json:"logs,omitzero"`
	Rotate       time.Time                `json:"rotate,omitzero"`
	Probe        time.Time                `json:"probe,omitzero"`
	LogLines     int                      `json:"log_lines,omitempty"`
	Clone        bool                     `json:"clone_suspected,omitempty"`
	Gate         int64                    `json:"gate,omitempty"`
	Versions     machine.MaterialVersions `json:"held,omitzero"`
	DeletedAt    time.Time                `json:"deleted_at,omitzero"`
	DeletedBy    string                   `json:"deleted_by,omitempty"`
}

type credential struct {
	Generation int64       `json:"generation"`
	Current    hexDigest   `json:"current"`
	Next       hexDigest   `json:"next,omitzero"`
	Superseded []hexDigest `json:"superseded,omitempty"`
	Proven     bool        `json:"proven,omitempty"`
	IssuedAt   time.Time   `json:"issued_at"`
	StagedAt   time.Time   `json:"staged_at,omitzero"`
	RevivedAt  time.Time   `json:"revived_at,omitzero"`

	Mtls        bool      `json:"mtls,omitempty"`
	Toward      uint8     `json:"toward,omitempty"` // machinecred.Kind
	Key         hexDigest `json:"key,omitzero"`
	NextKey     hexDigest `json:"next_key,omitzero"`
	PastKey     hexDigest `json:"past_key,omitzero"`
	CertifiedTo time.Time `json:"certified_to,omitzero"`
}

// EncodeMachine encodes a row for storage. A bbolt store passes the machine's slot as the index; other stores
// pass 0.
func EncodeMachine(r *machine.Row, index uint32) []byte {
	k := &r.Credential.Keys
	rec := record{
		Index: index, Owner: r.Owner, Name: r.Name, NamedBy: string(r.NamedBy), Labels: r.Labels,
		AdmittedAt: r.AdmittedAt.UTC(), Advance: r.Advance, Installation: hexDigest(r.Installation),
		Credential: credential{
			Generation: r.Credential.Generation, Current: hexDigest(r.Credential.Current),
			Next: hexDigest(r.Credential.Next), Proven: r.Credential.EverAccepted, IssuedAt: r.IssuedAt.UTC(), StagedAt: r.StagedAt.UTC(),
			Mtls: k.Enabled, Toward: uint8(k.RequestedKind), Key: hexDigest(k.Current), NextKey: hexDigest(k.Next), PastKey: hexDigest(k.Previous),
			CertifiedTo: r.CertifiedTo.UTC(), RevivedAt: r.RevivedAt.UTC(),
		},
		Reported: r.Reported,
		Logs:     r.Pending.Logs, Rotate: r.Pending.Rotate, Probe: r.Pending.Probe, LogLines: r.Pending.LogLines,
		Clone: r.CloneSuspected, Gate: r.GateVersion, Versions: r.Versions,
	}

	for _, d := range r.Credential.Superseded {
		if !d.IsZero() {
			rec.Credential.Superseded = append(rec.Credential.Superseded, hexDigest(d))
		}
	}

	if r.Deleted != nil {
		rec.DeletedAt, rec.DeletedBy = r.Deleted.At.UTC(), r.Deleted.By
	}

	return mustJSON(rec)
}

// DecodeMachine reads what EncodeMachine wrote.
func DecodeMachine(id string, b []byte) (*machine.Row, uint32, error) {
	var rec record
	if err := quickjson.Decode(b, &rec); err != nil {
		return nil, 0, fmt.Errorf("cannot read the record of %s: %s", id, err)
	}

	r := &machine.Row{
		ID: id, Owner: rec.Owner, Name: rec.Name, NamedBy: machine.NamedBy(rec.NamedBy), Labels: rec.Labels,
		AdmittedAt: rec.AdmittedAt, Advance: rec.Advance, Installation: secret.Digest(rec.Installation),
		Credential: machinecred.Row{
			Generation: rec.Credential.Generation, Current: secret.Digest(rec.Credential.Current),
			Next: secret.Digest(rec.Credential.Next), EverAccepted: rec.Credential.Proven,
			Keys: machinecred.MTLSState{Enabled: rec.Credential.Mtls, RequestedKind: machinecred.Kind(rec.Credential.Toward), Current: secret.Digest(rec.Credential.Key),
				Next: secret.Digest(rec.Credential.NextKey), Previous: secret.Digest(rec.Credential.PastKey)},
		},
		IssuedAt: rec.Credential.IssuedAt, StagedAt: rec.Credential.StagedAt, CertifiedTo: rec.Credential.CertifiedTo, RevivedAt: rec.Credential.RevivedAt,
		Reported:       rec.Reported,
		Pending:        machine.PendingRequests{Logs: rec.Logs, Rotate: rec.Rotate, Probe: rec.Probe, LogLines: rec.LogLines},
		CloneSuspected: rec.Clone, GateVersion: rec.Gate, Versions: rec.Versions,
	}
	// Old records lack StagedAt. Use IssuedAt instead, which is the earliest time at which the next secret can
	// have been staged.
	if r.StagedAt.IsZero() && !r.Credential.Next.IsZero() && rec.DeletedAt.IsZero() {
		r.StagedAt = r.IssuedAt
	}

	for i, d := range rec.Credential.Superseded {
		if i < machinecred.MaxSuperseded {
			r.Credential.Superseded[i] = secret.Digest(d)
		}
	}

	if !rec.DeletedAt.IsZero() {
		r.Deleted = &machine.Deletion{At: rec.DeletedAt, By: rec.DeletedBy}
		r.Credential.Deleted = true
	}

	return r, rec.Index, nil
}

func mustJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // cannot happen with our own types
	}
	return b
}

// DecodeEntry decodes a stored audit entry.
func DecodeEntry(b []byte) (wire.AuditEntry, error) {
	var e wire.AuditEntry
	if err := quickjson.Decode(b, &e); err != nil {
		return e, fmt.Errorf("cannot read an audit entry: %s", err)
	}
	return e, nil
}

// EncodeEntry encodes an audit entry for storage.
func EncodeEntry(e wire.AuditEntry) []byte { return mustJSON(e) }
