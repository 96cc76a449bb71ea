package batch

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// results is a computer and one machine.
type results struct {
	*testing.T
	*Store
	machine    string
	key, other *machinekey.Key
}

func newResults(t *testing.T) results {
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	other, _ := machinekey.Derive(secret.FromString("seed"), "two")
	return results{t, newStore(t), wire.NewMachineID(), key, other}
}

func (r results) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r results) submit(id string, in time.Duration) orderformat.ResultTicket {
	ticket := orderformat.ResultTicket{ContentDigest: "digest of " + id, ChallengeSecret: "challenge of " + id}
	r.must(r.saveTickets(&Tickets{OrderID: id, SubmittedAt: time.Now().Add(in), Machines: map[string]orderformat.ResultTicket{r.machine: ticket}}))
	return ticket
}

func (r results) proof(key *machinekey.Key, id string, ticket orderformat.ResultTicket, exit int) wire.ResultProof {
	proof, err := orderformat.Result{MachineID: r.machine, OrderID: id, ExitStatus: exit}.SignProof(key, ticket)
	r.must(err)
	return proof
}

// believes reports whether the plane's claim of a success stands.
func (r results) believes(id string, proof wire.ResultProof) bool {
	o := wire.OrderRecord{Machine: r.machine, ID: id, Batch: "any", State: wire.OrderDone, Exit: new(0), ResultProof: proof}
	r.must(r.markInterruptedIfUnverified(&o))
	return o.Succeeded()
}

func (r results) wantKey(want machinekey.Public) {
	r.Helper()
	if got, err := r.plane.MachineKeys().SigningKey(r.machine); got != want || err != nil {
		r.Errorf("the recorded key is %q, want %q: %v", got, want, err)
	}
}

func TestOnlySignedResultIsSuccess(t *testing.T) { // R48
	r := newResults(t)
	r.must(r.plane.MachineKeys().SaveSigningKey(r.machine, r.key.Public()))
	r.submit("earlier", -time.Hour)
	ticket := r.submit("a.1", time.Hour)
	if r.believes("a.1", wire.ResultProof{}) {
		t.Error("a plane that has never passed on a signature can fake a success")
	}
	if !r.believes("a.1", r.proof(r.key, "a.1", ticket, 0)) || !r.believes("colleague", r.proof(r.key, "colleague", ticket, 0)) {
		t.Error("a signed result is refused")
	}

	if !r.believes("earlier", wire.ResultProof{}) {
		t.Error("an order from before the key needs a signature")
	}

	for name, proof := range map[string]wire.ResultProof{
		"no signature":      {},
		"another key":       r.proof(r.other, "a.1", ticket, 0),
		"another exit code": r.proof(r.key, "a.1", ticket, 1),
		"another order":     r.proof(r.key, "b", ticket, 0),
		"another command":   r.proof(r.key, "a.1", orderformat.ResultTicket{ContentDigest: "other"}, 0),
		"a damaged proof":   {OrderDigestPrefix: ticket.ContentDigest, Signature: "?"},
	} {
		if r.believes("a.1", proof) {
			t.Errorf("a result with %s is a success", name)
		}
	}

	if r.believes("colleague", wire.ResultProof{}) {
		t.Error("a colleague's unsigned result is a success")
	}
}

func TestResultThatNeedsNoSignatureIsUnverified(t *testing.T) { // R48
	r := newResults(t)
	ticket := r.submit("a", -time.Hour)
	isUnverified := func(proof wire.ResultProof) bool {
		o := wire.OrderRecord{Machine: r.machine, ID: "a", Batch: "any", State: wire.OrderDone, Exit: new(0), ResultProof: proof}
		r.must(r.markInterruptedIfUnverified(&o))
		return o.Succeeded() && o.Unverified
	}

	forged := r.proof(r.other, "a", orderformat.ResultTicket{ContentDigest: ticket.ContentDigest}, 0)
	if !isUnverified(wire.ResultProof{}) || !isUnverified(forged) {
		t.Error("without a key, a result counts as verified")
	}
	if isUnverified(r.proof(r.key, "a", ticket, 0)) {
		t.Error("a signed result is unverified")
	}
	if !isUnverified(wire.ResultProof{}) {
		t.Error("an unsigned result from before the key counts as verified")
	}
}

func TestOnlyMachineConfirmsRecord(t *testing.T) { // R52
	r := newResults(t)
	ticket := orderformat.ResultTicket{ContentDigest: strings.Repeat("d", 32), ChallengeSecret: "c", EvidenceDigest: strings.Repeat("e", 32)}
	genuine := r.proof(r.key, "a", ticket, 0)
	result := orderformat.Result{MachineID: r.machine, OrderID: "a"}
	if !result.EvidenceSignedBy(r.key.Public(), genuine) || !genuine.WithinSizeLimit() {
		t.Fatalf("the machine's proof is refused: %+v", genuine)
	}

	changed, stripped := genuine, genuine
	changed.TeamRecordEvidence, stripped.EvidenceSignature = strings.Repeat("f", 32), ""
	for name, proof := range map[string]wire.ResultProof{"other evidence": changed, "no signature": stripped,
		"another key": r.proof(r.other, "a", ticket, 0), "another order": r.proof(r.key, "b", ticket, 0)} {
		if result.EvidenceSignedBy(r.key.Public(), proof) {
			t.Errorf("a proof with %s confirms the record", name)
		}
	}
}

func TestResultTeachesKeyOnlyWithChallenge(t *testing.T) { // R48
	r := newResults(t)
	ticket := r.submit("a", -time.Hour)
	genuine := r.proof(r.key, "a", ticket, 0)
	swapped := r.proof(r.other, "a", orderformat.ResultTicket{ContentDigest: ticket.ContentDigest, ChallengeSecret: "a guess"}, 0)
	r.believes("a", swapped)
	swapped.KeyVoucher = genuine.KeyVoucher
	r.believes("a", swapped)
	r.wantKey("")

	r.believes("a", genuine)
	r.wantKey(r.key.Public())

	r.must(r.plane.MachineKeys().ForgetSigningKey(r.machine))
	r.believes("a", genuine) // it is from before the key was forgotten
	r.wantKey("")
	r.believes("b", r.proof(r.key, "b", r.submit("b", time.Hour), 0))
	r.wantKey(r.key.Public())
}

func TestKeyBindsLaterOrdersUntilAgentStopsSigning(t *testing.T) { // R39
	store := newStore(t)
	machine := wire.NewMachineID()
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	learn := func(id wire.Identity) {
		if _, err := store.plane.MachineKeys().SaveReportedKeys(machine, id); err != nil {
			t.Fatal(err)
		}
	}

	expect := func(order string, want machinekey.Public) {
		t.Helper()
		if got, err := store.RequiredResultKey(machine, order, order); got != want || err != nil {
			t.Errorf("order %s needs %q, want %q: %v", order, got, want, err)
		}
	}

	for order, from := range map[string]time.Duration{"earlier": -time.Hour, "later": time.Hour} {
		s := &Submission{
			BatchID:           order,
			OrderID:           order,
			FirstRoundOrderID: order,
			SubmittedAt:       time.Now().Add(from),
			OrderedMachineIDs: []string{machine},
			Work:              orderspec.Work{Argv: []wire.Exact{"true"}},
		}
		if err := store.saveRecord(&LocalRecord{Submission: *s}); err != nil {
			t.Fatal(err)
		}
	}

	learn(wire.Identity{OrderAudience: "a", OrderRecipientKey: "r", SigningKey: string(key.Public())})
	learn(wire.Identity{}) // an agent that has just started
	expect("earlier", "")
	expect("later", key.Public())
	expect("of-a-colleague", key.Public())
	learn(wire.Identity{OrderAudience: "a", OrderRecipientKey: "r"})
	expect("later", "")
}
