package kvstore

import (
	"encoding/json"
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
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

// machineRecord is the stored form of a machine's row. Rewriting a record drops unknown fields, which is why a store
// refuses data in a newer format.
type machineRecord struct {
	SlotIndex           uint32                   `json:"index"` // the machine's slot in a bbolt store
	Owner               string                   `json:"owner"`
	Name                string                   `json:"name,omitempty"`
	NamedBy             string                   `json:"named_by,omitempty"`
	NeedsFreeName       bool                     `json:"free_name,omitempty"`
	Labels              map[string]string        `json:"labels,omitempty"`
	Replaced            *wire.Replacement        `json:"replaced,omitempty"`
	AdmittedAt          time.Time                `json:"admitted_at"`
	AdvanceAdmission    machine.AdvanceAdmission `json:"advance,omitzero"`
	IsUnfinished        bool                     `json:"unfinished,omitempty"`
	InstallationDigest  hexDigest                `json:"installation,omitzero"`
	Credential          credentialRecord         `json:"credential"`
	Reported            machine.Reported         `json:"told,omitzero"`
	LogsRequestedAt     time.Time                `json:"logs,omitzero"`
	RotateRequestedAt   time.Time                `json:"rotate,omitzero"`
	ProbeRequestedAt    time.Time                `json:"probe,omitzero"`
	RequestedLogLines   int                      `json:"log_lines,omitempty"`
	CloneSuspected      bool                     `json:"clone_suspected,omitempty"`
	GateTokenVersion    int64                    `json:"gate,omitempty"`
	HeldSettingVersions machine.MaterialVersions `json:"held,omitzero"`
	DeletedAt           time.Time                `json:"deleted_at,omitzero"`
	DeletedBy           string                   `json:"deleted_by,omitempty"`
}

type credentialRecord struct {
	Generation        int64       `json:"generation"`
	CurrentDigest     hexDigest   `json:"current"`
	NextDigest        hexDigest   `json:"next,omitzero"`
	SupersededDigests []hexDigest `json:"superseded,omitempty"`
	ProvenByUse       bool        `json:"proven,omitempty"`
	IssuedAt          time.Time   `json:"issued_at"`
	NextStagedAt      time.Time   `json:"staged_at,omitzero"`
	RevivedAt         time.Time   `json:"revived_at,omitzero"`

	MTLSEnabled         bool      `json:"mtls,omitempty"`
	SwitchingTowardKind uint8     `json:"toward,omitempty"` // machinecred.Kind
	CertKeyDigest       hexDigest `json:"key,omitzero"`
	NextCertKeyDigest   hexDigest `json:"next_key,omitzero"`
	PastCertKeyDigest   hexDigest `json:"past_key,omitzero"`
	CertifiedTo         time.Time `json:"certified_to,omitzero"`
}

// EncodeMachine encodes a row for storage. A bbolt store passes the machine's slot as the index; other stores
// pass 0.
func EncodeMachine(r *machine.Row, index uint32) []byte {
	k := &r.Credential.MTLS
	rec := machineRecord{
		SlotIndex: index, Owner: r.Owner, Name: r.Name, NamedBy: string(r.NamedBy), Labels: r.Labels,
		NeedsFreeName: r.NeedsFreeName, Replaced: r.Replaced, IsUnfinished: r.IsUnfinished,
		AdmittedAt: r.AdmittedAt.UTC(), AdvanceAdmission: r.AdvanceAdmission, InstallationDigest: hexDigest(r.InstallationDigest),
		Credential: credentialRecord{
			Generation: r.Credential.Generation, CurrentDigest: hexDigest(r.Credential.CurrentSecret),
			NextDigest: hexDigest(r.Credential.StagedSecret), ProvenByUse: r.Credential.EverAccepted,
			IssuedAt: r.CredentialIssuedAt.UTC(), NextStagedAt: r.CredentialStagedAt.UTC(),
			MTLSEnabled: k.Enabled, SwitchingTowardKind: uint8(k.RequestedKind),
			CertKeyDigest: hexDigest(k.CurrentKey), NextCertKeyDigest: hexDigest(k.StagedKey), PastCertKeyDigest: hexDigest(k.PreviousKey),
			CertifiedTo: r.CertExpiresAt.UTC(), RevivedAt: r.CredentialRevivedAt.UTC(),
		},
		Reported:        r.Reported,
		LogsRequestedAt: r.PendingRequests.LogsRequestedAt, RotateRequestedAt: r.PendingRequests.RotateRequestedAt,
		ProbeRequestedAt: r.PendingRequests.ProbeRequestedAt, RequestedLogLines: r.PendingRequests.LogLines,
		CloneSuspected: r.CloneSuspected, GateTokenVersion: r.GateTokenVersion, HeldSettingVersions: r.MaterialVersions,
	}

	for _, d := range r.Credential.SupersededSecrets {
		if !d.IsZero() {
			rec.Credential.SupersededDigests = append(rec.Credential.SupersededDigests, hexDigest(d))
		}
	}

	if r.Deleted != nil {
		rec.DeletedAt, rec.DeletedBy = r.Deleted.At.UTC(), r.Deleted.By
	}

	return mustJSON(rec)
}

// DecodeMachine reads what EncodeMachine wrote.
func DecodeMachine(id string, b []byte) (*machine.Row, uint32, error) {
	var rec machineRecord
	if err := json.Unmarshal(b, &rec); err != nil {
		return nil, 0, fmt.Errorf("cannot read the record of %s: %s", id, err)
	}

	r := &machine.Row{
		ID: id, Owner: rec.Owner, Name: rec.Name, NamedBy: machine.NamedBy(rec.NamedBy), Labels: rec.Labels,
		NeedsFreeName: rec.NeedsFreeName, Replaced: rec.Replaced, IsUnfinished: rec.IsUnfinished,
		AdmittedAt: rec.AdmittedAt, AdvanceAdmission: rec.AdvanceAdmission, InstallationDigest: secret.Digest(rec.InstallationDigest),
		Credential: machinecred.Row{
			Generation: rec.Credential.Generation, CurrentSecret: secret.Digest(rec.Credential.CurrentDigest),
			StagedSecret: secret.Digest(rec.Credential.NextDigest), EverAccepted: rec.Credential.ProvenByUse,
			MTLS: machinecred.MTLSState{Enabled: rec.Credential.MTLSEnabled, RequestedKind: machinecred.Kind(rec.Credential.SwitchingTowardKind),
				CurrentKey: secret.Digest(rec.Credential.CertKeyDigest), StagedKey: secret.Digest(rec.Credential.NextCertKeyDigest),
				PreviousKey: secret.Digest(rec.Credential.PastCertKeyDigest)},
		},
		CredentialIssuedAt: rec.Credential.IssuedAt, CredentialStagedAt: rec.Credential.NextStagedAt,
		CertExpiresAt: rec.Credential.CertifiedTo, CredentialRevivedAt: rec.Credential.RevivedAt,
		Reported: rec.Reported,
		PendingRequests: machine.PendingRequests{LogsRequestedAt: rec.LogsRequestedAt, RotateRequestedAt: rec.RotateRequestedAt,
			ProbeRequestedAt: rec.ProbeRequestedAt, LogLines: rec.RequestedLogLines},
		CloneSuspected: rec.CloneSuspected, GateTokenVersion: rec.GateTokenVersion, MaterialVersions: rec.HeldSettingVersions,
	}
	// Old records lack NextStagedAt. Use IssuedAt instead, which is the earliest time at which the next secret can
	// have been staged.
	if r.CredentialStagedAt.IsZero() && !r.Credential.StagedSecret.IsZero() && rec.DeletedAt.IsZero() {
		r.CredentialStagedAt = r.CredentialIssuedAt
	}

	for i, d := range rec.Credential.SupersededDigests {
		if i < machinecred.MaxSuperseded {
			r.Credential.SupersededSecrets[i] = secret.Digest(d)
		}
	}

	if !rec.DeletedAt.IsZero() {
		r.Deleted = &machine.Deletion{At: rec.DeletedAt, By: rec.DeletedBy}
		r.Credential.Deleted = true
	}

	return r, rec.SlotIndex, nil
}

func mustJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // cannot happen with our own types
	}
	return b
}

// DecodeAuditEntry decodes a stored audit entry.
func DecodeAuditEntry(b []byte) (wire.AuditEntry, error) {
	var e wire.AuditEntry
	if err := json.Unmarshal(b, &e); err != nil {
		return e, fmt.Errorf("cannot read an audit entry: %s", err)
	}
	return e, nil
}

// EncodeAuditEntry encodes an audit entry for storage.
func EncodeAuditEntry(e wire.AuditEntry) []byte { return mustJSON(e) }
