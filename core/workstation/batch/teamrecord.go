package batch

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// teamRecord describes one submitted Job, so that colleagues can see and retry it. A team with a chain stores it on its
// shelf in the depot, under batches/HASH/RANDOM, encrypted for the team's key:
//
//	file = age(leaf || 0 || signature)
//
// "leaf" is the record's JSON as a leaf of the hash tree that also holds the orders, so one signature covers them all. The
// Schema field stops a record from being mistaken for an order, and vice versa.
//
// A colleague could write a false record for someone else's order, so these invariants apply (R52):
//
//   - fleet shows a record only if a current or former member signed it for this team and batch, and always names the signer.
//   - A record applies only to the orders that it lists. The machine and expiry time must match, and so must the order's
//     digest once the machine has signed a result. If several records match, the oldest wins: the true one was stored before
//     the plane received the orders.
//   - Once a machine has reported orderformat.EvidenceDigest, a record applies only if it has the same signature and command as the order.
//   - A record contains no variable values, standard input or local paths.
type teamRecord struct {
	Schema string `json:"schema"`
	Team   string `json:"team"`
	// In a stored record, Submission has no Submitter, OrderedMachineIDs or MissedMachines. parseAndVerifyRecord derives
	// the last two from SelectedMachines.
	Submission
	ExpiresAt        time.Time         `json:"expires_at"`
	SelectedMachines []selectedMachine `json:"selected"`
	Upload           *sharedUpload     `json:"upload,omitempty"`
	// AuthorFingerprint is the key that wrote the command, if another key signed it (see wire.Order.AuthorFingerprint).
	// Only an upgraded team records it, because older versions of fleet reject unknown fields.
	AuthorFingerprint string `json:"author,omitempty"`

	// The remaining fields are not stored. They are set when the record is read.
	signerFingerprint      string            // the fingerprint of the signer
	orderDigestByMachine   map[string]string // by machine
	expectedEvidenceDigest string            // see orderformat.EvidenceDigest
	mismatchReported       bool              // see warnOfFalseRecords
}

const schemaRecord = "fleet.batch-record/v1"

// selectedMachine is a machine that the job selected, whether or not it got an order.
type selectedMachine struct {
	wire.MachineSortKey
	OrderDigest string `json:"digest,omitempty"` // see orderformat.ResultTicket; empty if the machine got no order
}

// sharedUpload holds what a colleague needs to reuse or delete a batch's uploaded files. See Upload for the fields.
type sharedUpload struct {
	Files          wire.OrderFiles `json:"files"`
	URLsValidUntil time.Time       `json:"until"`
	Slot           string          `json:"slot,omitempty"`
	DeleteToken    string          `json:"token,omitempty"`
}

// Format implements fmt.Formatter, because an upload contains secrets.
func (sharedUpload) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[upload]") }

const (
	recordsDir = depot.ShelfRecordsPrefix
	// uploadSuffix is the name suffix of a record that has an Upload. It lets fleet find files to delete without
	// downloading every record.
	uploadSuffix = ".files"
)

// teamRecordShelfDir returns the shelf directory that holds the records of all batches with this ID. The name is a keyed hash of
// the ID.
func teamRecordShelfDir(v *teamdir.View, batch string) string {
	h := hmac.New(sha256.New, []byte(v.Chain.IdentityDigest))
	h.Write([]byte(batch))
	return fmt.Sprintf("%s%x/", recordsDir, h.Sum(nil)[:16])
}

// sealRecord encrypts a signed record for the given public keys, and returns the file to store.
func sealRecord(readers []string, s signedText) ([]byte, error) {
	return depot.Seal(readers, bytes.Join([][]byte{s.textWithProof(), s.signature}, []byte{0}))
}

var errNoRecord = errors.New("it is not a batch record of this team")

// parseAndVerifyRecord parses a decrypted record, and verifies that a current or former member signed it for this team.
func parseAndVerifyRecord(v *teamdir.View, opened []byte) (*teamRecord, error) {
	leaf, signature, _ := bytes.Cut(opened, []byte{0})
	text, message, err := orderformat.ParseLeaf(leaf)
	if err != nil {
		return nil, errNoRecord
	}

	key, err := artifact.VerifyWithEmbeddedKey(wire.NamespaceBatch, message, signature)
	if err != nil {
		return nil, err
	}

	if holder, _ := v.KeyHolder(key); holder == nil && !v.MemberList.IsFormerKey(key) {
		return nil, fmt.Errorf("its signer %s is not in the team", key)
	}

	m := &teamRecord{signerFingerprint: key, orderDigestByMachine: map[string]string{}}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // a retry must not lose an option that this fleet does not know
	if decoder.Decode(m) != nil {
		return nil, errNoRecord
	}
	if m.Schema != schemaRecord || m.Team != string(v.Chain.IdentityDigest) || len(m.Work.Argv) == 0 {
		return nil, errNoRecord
	}
	if !mayRunAnyCommand(v, key) { // a limited or removed key must not attribute its command to another key
		m.AuthorFingerprint = ""
	}

	m.expectedEvidenceDigest = orderformat.EvidenceDigest(message, key, m.sampleOrder())
	m.OrderedMachineIDs, m.MissedMachines = nil, nil
	for _, selected := range m.SelectedMachines {
		if selected.OrderDigest == "" {
			m.MissedMachines = append(m.MissedMachines, selected.MachineSortKey)
		} else {
			m.OrderedMachineIDs = append(m.OrderedMachineIDs, selected.ID)
			m.orderDigestByMachine[selected.ID] = selected.OrderDigest
		}
	}

	return m, nil
}

// RecordExpiry returns when a batch record in the depot expires. If the key cannot read the record, it returns an upper
// bound.
func RecordExpiry(v *teamdir.View, key *depot.AgeKey, item depot.ShelfItem, file []byte) time.Time {
	latest := item.StoredAt.Add(depot.MaxReservationLifetime + recordRetention)
	opened, err := key.Open(file)
	if err != nil {
		return latest
	}

	record, err := parseAndVerifyRecord(v, opened)
	if err != nil || record.ExpiresAt.After(latest) {
		return latest
	}
	return record.ExpiresAt.Add(recordRetention)
}

// sampleOrder rebuilds an order from the record's command, so that it can be compared with the evidence that a machine
// reports. Variable values and input are placeholders.
func (r *teamRecord) sampleOrder() *wire.Order {
	job := Job{Work: r.Work, SecretInputs: SecretInputs{Env: map[string]wire.Exact{}, Stdin: r.InputDigest}}
	for _, name := range r.VariableNames {
		job.SecretInputs.Env[name] = ""
	}
	return job.SampleOrder(r.SubmittedAt)
}

// matchesOrderAndEvidence reports whether this is a true record of the order: it lists the order, and matches any evidence that the
// machine reported.
func (r *teamRecord) matchesOrderAndEvidence(o wire.OrderRecord) bool {
	evidence := o.ResultProof.TeamRecordEvidence
	isContradicted := evidence != "" && evidence != r.expectedEvidenceDigest
	return r.listsOrder(o) && !isContradicted
}

// listsOrder reports whether the record lists this order. Unlike matchesOrderAndEvidence, it does not check the machine's evidence.
func (r *teamRecord) listsOrder(o wire.OrderRecord) bool {
	digest, named := r.orderDigestByMachine[o.Machine]
	sameOrder := r.BatchID == o.Batch && r.OrderID == o.ID && r.ExpiresAt.Equal(o.ExpiresAt.Time)
	fitsProof := o.ResultProof.OrderDigestPrefix == "" || o.ResultProof.OrderDigestPrefix == digest
	return named && sameOrder && fitsProof
}
