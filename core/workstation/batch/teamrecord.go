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
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// teamRecord is the record that a team with a chain keeps of each job on its shelf, under batches/HASH/RANDOM.
//
//	file = age(member || 0 || signature), for the team's key
//
// The record's JSON is a member of the hash tree of its orders, so the signature for the orders covers it. Its schema keeps
// it from passing for an order, and an order from passing for it.
//
// Invariants (R52):
//
//   - Nobody sees a record unless a present or former key of the team has signed it for this team and this batch. It is
//     always shown with its signer.
//   - A record speaks only for the orders that it names, with their machines and their expiry time, and with their digests
//     once a machine has signed one. It is stored before the plane gets the orders, so the oldest such record counts.
//   - Once a machine has reported order.Evidence, only a record that has the order's signature and work speaks for it.
//   - A record has no value of a variable, no input and no path of a local file.
type teamRecord struct {
	Schema string `json:"schema"`
	Team   string `json:"team"`
	// Submission has no Submitter, and lists no machines.
	Submission
	ExpiresAt time.Time         `json:"expires_at"`
	Selected  []selectedMachine `json:"selected"`
	Upload    *sharedUpload     `json:"upload,omitempty"`
	// Author is wire.Order.Author. Only an upgraded team records it, because released programs refuse unknown fields.
	Author string `json:"author,omitempty"`

	// The reader sets the remaining fields.
	key      string            // the fingerprint of the signer
	digests  map[string]string // by machine
	evidence string            // see order.Evidence
	noted    bool              // see noteFalseRecords
}

const schemaRecord = "fleet.batch-record/v1"

// selectedMachine is a machine that was selected.
type selectedMachine struct {
	wire.MachinePlace
	Digest string `json:"digest,omitempty"` // see order.Ticket; empty if the machine got no order
}

// sharedUpload lets a colleague use and free the files of a batch. The fields are those of Upload.
type sharedUpload struct {
	Files wire.OrderFiles `json:"files"`
	Until time.Time       `json:"until"`
	Slot  string          `json:"slot,omitempty"`
	Token string          `json:"token,omitempty"`
}

// Format implements fmt.Formatter, because an upload contains secrets.
func (sharedUpload) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[upload]") }

const (
	recordsDir = depot.ShelfRecords
	// withUpload ends the name of a record that has an Upload, so that fleet can free files without reading all records.
	withUpload = ".files"
)

// recordDir returns what begins the names of the records of all batches with this ID.
func recordDir(v *teamdir.View, batch string) string {
	h := hmac.New(sha256.New, []byte(v.Chain.Identity))
	h.Write([]byte(batch))
	return fmt.Sprintf("%s%x/", recordsDir, h.Sum(nil)[:16])
}

// sealRecord returns the file for a member of a signed tree.
func sealRecord(readers []string, s signed) ([]byte, error) {
	return depot.Seal(readers, bytes.Join([][]byte{s.content(), s.signature}, []byte{0}))
}

var errNoRecord = errors.New("it is not a batch record of this team")

// parseRecord verifies the decrypted file of a record.
func parseRecord(v *teamdir.View, opened []byte) (*teamRecord, error) {
	member, signature, _ := bytes.Cut(opened, []byte{0})
	text, message, err := order.ParseMember(member)
	if err != nil {
		return nil, errNoRecord
	}
	key, err := artifact.SignerOf(wire.NamespaceBatch, message, signature)
	if err != nil {
		return nil, err
	}
	if holder, _ := v.Holder(key); holder == nil && !v.List.IsFormer(key) {
		return nil, fmt.Errorf("its signer %s is not in the team", key)
	}
	m := &teamRecord{key: key, digests: map[string]string{}}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // a retry must not lose an option that this fleet does not know
	if decoder.Decode(m) != nil || m.Schema != schemaRecord || m.Team != string(v.Chain.Identity) || len(m.Work.Argv) == 0 {
		return nil, errNoRecord
	}
	if !isUnconfined(v, key) { // a limited key must not pass its work off as that of another key
		m.Author = ""
	}
	m.evidence = order.Evidence(message, key, m.sample())
	m.Machines, m.Missed = nil, nil
	for _, selected := range m.Selected {
		if selected.Digest == "" {
			m.Missed = append(m.Missed, selected.MachinePlace)
		} else {
			m.Machines = append(m.Machines, selected.ID)
			m.digests[selected.ID] = selected.Digest
		}
	}
	return m, nil
}

// sample returns an order with all that the record says of its work.
func (m *teamRecord) sample() *wire.Order {
	job := Job{Work: m.Work, Values: Values{Env: map[string]wire.Exact{}, Input: m.InputDigest}}
	for _, name := range m.Variables {
		job.Values.Env[name] = ""
	}
	return job.Sample(m.At)
}

// describes reports whether the record speaks for an order of the plane.
func (m *teamRecord) describes(o wire.OrderRecord) bool {
	return m.names(o) && (o.Proof.Evidence == "" || o.Proof.Evidence == m.evidence)
}

// names reports whether the record claims to speak for an order.
func (m *teamRecord) names(o wire.OrderRecord) bool {
	digest, named := m.digests[o.Machine]
	sameOrder := m.Batch == o.Batch && m.Order == o.ID && m.ExpiresAt.Equal(o.ExpiresAt.Time)
	return named && sameOrder && (o.Proof.Digest == "" || o.Proof.Digest == digest)
}
