package batch

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"os"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

var recordExpiry = time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)

// signedRecord returns the decrypted file of a record from the key with this seed, and the key's fingerprint.
func signedRecord(t testing.TB, seed byte, change func(*teamRecord)) (opened []byte, fingerprint string) {
	m := &teamRecord{Schema: schemaRecord, Team: "identity", ExpiresAt: recordExpiry, SelectedMachines: []selectedMachine{{wire.MachineSortKey{ID: "m1"}, "digest"}}}
	m.BatchID, m.OrderID = "b", "o"
	m.Work.Argv = []wire.Exact{"true"}
	change(m)
	key, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize)))
	text, _ := json.Marshal(m)
	tree, _ := orderformat.NewBatchTree([][]byte{text})

	signature, err := artifact.Sign(tree.MessageToSign(), key, wire.NamespaceBatch)
	if err != nil {
		t.Fatal(err)
	}

	return append(append(tree.LeafWithProof(0), 0), signature...), ssh.FingerprintSHA256(key.PublicKey())
}

func teamWith(present, former string) *teamdir.View {
	v := &teamdir.View{Chain: &teamdir.ChainView{IdentityDigest: "identity"}, People: []teamdir.Person{{Name: "dana", Keys: []teamdir.Key{{Fingerprint: present}}}}}
	v.MemberList.FormerKeys = []teamlist.FormerKey{{MemberName: "ira", Fingerprint: former}}
	return v
}

func TestTeamRecordNeedsKeyOfItsTeam(t *testing.T) { // R52
	byPresent, present := signedRecord(t, 1, func(*teamRecord) {})
	byFormer, former := signedRecord(t, 2, func(*teamRecord) {})
	byStranger, _ := signedRecord(t, 3, func(*teamRecord) {})
	otherTeam, _ := signedRecord(t, 1, func(m *teamRecord) { m.Team = "other" })

	otherSchema, _ := signedRecord(t, 1, func(m *teamRecord) { m.Schema = wire.SchemaOrderText })
	for name, c := range map[string]struct {
		file  []byte
		valid bool
	}{
		"present key": {byPresent, true}, "former key": {byFormer, true}, "stranger": {byStranger, false}, "other team": {otherTeam, false},
		"other schema": {otherSchema, false}, "altered": {bytes.Replace(byPresent, []byte(`"true"`), []byte(`"halt"`), 1), false},
	} {
		if _, err := parseAndVerifyRecord(teamWith(present, former), c.file); (err == nil) != c.valid {
			t.Errorf("%s: parseAndVerifyRecord: got %v, want an error only for an invalid record", name, err)
		}
	}
}

func TestTeamRecordSpeaksOnlyForItsOrders(t *testing.T) { // R52
	file, key := signedRecord(t, 1, func(*teamRecord) {})
	m, err := parseAndVerifyRecord(teamWith(key, ""), file)
	if err != nil {
		t.Fatal(err)
	}

	for name, change := range map[string]func(*wire.OrderRecord){
		"same":    func(*wire.OrderRecord) {},
		"batch":   func(o *wire.OrderRecord) { o.Batch = "other" },
		"order":   func(o *wire.OrderRecord) { o.ID = "other" },
		"machine": func(o *wire.OrderRecord) { o.Machine = "other" },
		"expiry":  func(o *wire.OrderRecord) { o.ExpiresAt.Time = recordExpiry.Add(time.Millisecond) },
		"digest":  func(o *wire.OrderRecord) { o.ResultProof.OrderDigestPrefix = "other" },
	} {
		o := wire.OrderRecord{Batch: "b", ID: "o", Machine: "m1", ExpiresAt: wire.Time{Time: recordExpiry}, ResultProof: wire.ResultProof{OrderDigestPrefix: "digest"}}
		change(&o)
		if m.matchesOrderAndEvidence(o) != (name == "same") {
			t.Errorf("%s: got %t", name, m.matchesOrderAndEvidence(o))
		}
	}
}

// TestStoredTeamRecordKeepsItsForm guards the format, which the team's other computers read for a month.
func TestStoredTeamRecordKeepsItsForm(t *testing.T) {
	stored, err := os.ReadFile("testdata/record.golden")
	if err != nil {
		t.Fatal(err)
	}

	var m teamRecord
	if err := json.Unmarshal(stored, &m); err != nil {
		t.Fatal(err)
	}

	again, err := json.MarshalIndent(m, "", "  ")
	if err != nil || m.Schema != schemaRecord || !bytes.Equal(again, bytes.TrimSpace(stored)) {
		t.Errorf("the record is written as %s: %v", again, err)
	}
}

func FuzzParseRecord(f *testing.F) {
	file, key := signedRecord(f, 1, func(*teamRecord) {})
	f.Add(file)
	f.Add(file[:len(file)/2])
	f.Fuzz(func(t *testing.T, file []byte) {
		if m, err := parseAndVerifyRecord(teamWith(key, ""), file); err == nil && m.Work.Argv[0] != "true" {
			t.Errorf("the key has not signed %q", m.Work.Argv)
		}
	})
}

func TestRecordIsBoundToOrderThatRan(t *testing.T) { // R52
	file, key := signedRecord(t, 1, func(*teamRecord) {})
	later, _ := signedRecord(t, 1, func(*teamRecord) {})
	leaf, _, _ := bytes.Cut(file, []byte{0})
	_, message, _ := orderformat.ParseLeaf(leaf)

	same := []wire.Exact{"true"}
	for name, c := range map[string]struct {
		record []byte
		ran    wire.Order
		speaks bool
	}{
		"honest":           {file, wire.Order{Argv: same}, true},
		"with an author":   {file, wire.Order{Argv: same, Env: map[string]wire.Exact{wire.AuthorEnvVar: "key"}}, true},
		"signed afterward": {later, wire.Order{Argv: same}, false},
		"other command":    {file, wire.Order{Argv: []wire.Exact{"halt"}}, false},
		"hidden script":    {file, wire.Order{Argv: same, Script: []byte("halt")}, false},
		"hidden variable":  {file, wire.Order{Argv: same, Env: map[string]wire.Exact{"PATH": "/tmp"}}, false},
		"hidden input":     {file, wire.Order{Argv: same, Input: []byte("halt")}, false},
		"hidden undo":      {file, wire.Order{Argv: same, Phases: &wire.OrderPhases{Undo: &wire.OrderScript{Content: []byte("halt")}}}, false},
	} {
		m, err := parseAndVerifyRecord(teamWith(key, ""), c.record)
		o := wire.OrderRecord{Batch: "b", ID: "o", Machine: "m1", ExpiresAt: wire.Time{Time: recordExpiry}}
		o.ResultProof = wire.ResultProof{OrderDigestPrefix: "digest", TeamRecordEvidence: orderformat.EvidenceDigest(message, key, &c.ran)}
		if err != nil || m.matchesOrderAndEvidence(o) != c.speaks {
			t.Errorf("%s: want speaks=%t: %v", name, c.speaks, err)
		}
	}
}

func TestRemovedKeyCannotNameAnotherAuthor(t *testing.T) { // R52
	file, key := signedRecord(t, 1, func(m *teamRecord) { m.AuthorFingerprint = "administrator" })
	if m, err := parseAndVerifyRecord(teamWith("administrator", key), file); err != nil || m.authorFingerprint() != key {
		t.Errorf("want the signer as the author, got %+v, %v", m, err)
	}
}
