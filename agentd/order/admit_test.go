package order

import (
	"crypto/ed25519"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

func expectVerdict(t *testing.T, what string, got, want error) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func bootedWorld(t *testing.T) *world {
	w := newWorld(t, 0)
	w.rng = nil
	w.boot()
	return w
}

func keyOn(machineAudience string) wire.Signer {
	key := limitedKey("ci")
	key.Limits.OnMachineTags = []string{wire.MachineTagFromAudience(machineAudience)}
	return key
}

func TestGateAdmitsOnlyOrdersForThisMachine(t *testing.T) { // R37, R46
	for name, c := range map[string]struct {
		change func(*wire.Order)
		by     wire.Signer
		want   error
	}{
		"valid":                   {ordinary, keyOn(audience), nil},
		"key for another machine": {ordinary, keyOn("another"), refusedError(wire.OrderNotAllowed)},
		"other command":           {func(o *wire.Order) { o.Argv[0] = "id" }, keyOn(audience), refusedError(wire.OrderNotAllowed)},
		"other ID":                {func(o *wire.Order) { o.ID = "b" }, keyOn(audience), refusedError(wire.OrderUnreadable)},
		"other machine":           {func(o *wire.Order) { o.Machine = wire.NewMachineID() }, keyOn(audience), refusedError(wire.OrderNotForMachine)},
		"other audience":          {func(o *wire.Order) { o.Audience = strings.Repeat("0f", 32) }, keyOn(audience), refusedError(wire.OrderNotForMachine)},
		"other encryption key":    {func(o *wire.Order) { o.Recipient += "x" }, keyOn(audience), refusedError(wire.OrderJournalLost)},
	} {
		w := bootedWorld(t)
		w.signer = c.by
		o := w.newOrder("a", time.Hour)
		c.change(o)
		text, err := o.TextToSign()
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = w.r.Gate.OpenAndVerify("a", w.signInBatch(text))
		expectVerdict(t, name, err, c.want)
	}
}

func TestGateAdmitsOnlyStopsForThisOrder(t *testing.T) { // R43
	w := bootedWorld(t)
	for name, c := range map[string]struct {
		id, machine, audience string
		want                  error
	}{
		"valid":          {"a", thisMachine, audience, nil},
		"other order":    {"b", thisMachine, audience, refusedError(wire.OrderUnreadable)},
		"other machine":  {"a", wire.NewMachineID(), audience, refusedError(wire.OrderNotForMachine)},
		"other audience": {"a", thisMachine, "another", refusedError(wire.OrderNotForMachine)},
	} {
		stop := wire.OrderStop{Schema: wire.SchemaStopText, OrderID: c.id, Machine: c.machine, Audience: c.audience, SignedAt: wire.HashedTime{Time: w.now}}
		text, err := stop.TextToSign()
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = w.r.Gate.OpenAndVerifyStop("a", w.signInBatch(text))
		expectVerdict(t, name, err, c.want)
	}
}

func TestGateAppliesMemberListsBeforeCheckingSigner(t *testing.T) { // R49
	w := bootedWorld(t)
	sealed := w.sign(w.newOrder("a", time.Hour))
	admit := func(apply func() error) (byFull bool, err error) {
		w.r.Gate.ApplyMemberLists = func(_ []byte, byFullSigner func() bool) error {
			byFull = byFullSigner()
			return apply()
		}
		_, _, err = w.r.Gate.OpenAndVerify("a", sealed)
		return byFull, err
	}

	unchanged := func() error { return nil }
	for _, w.signer = range []wire.Signer{{}, {OrdersOnly: true}, limitedKey("ci")} {
		if byFull, err := admit(unchanged); err != nil || byFull == w.signer.OrdersOnly {
			t.Errorf("%s key: got full access %t, error %v", w.signer.Kind(), byFull, err)
		}
	}

	_, err := admit(func() error { return refusedError(wire.OrderListsMissing) })
	expectVerdict(t, "missing lists", err, refusedError(wire.OrderListsMissing))
	_, err = admit(func() error {
		clear(w.signed)
		return nil
	})

	expectVerdict(t, "list removes the signer", err, refusedError(wire.OrderSignatureInvalid))
	if byFull, _ := admit(unchanged); byFull {
		t.Error("an invalid signature counts as full access")
	}
}

func TestSignedByAcceptsOnlyListedKeyForSamePurpose(t *testing.T) { // R37
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}

	signature, err := artifact.Sign([]byte("text"), key, wire.NamespaceOrder)
	if err != nil {
		t.Fatal(err)
	}

	listed := []wire.Signer{signerfile.FullAccessSigner(key.PublicKey())}
	listed[0].OrdersOnly = true
	for name, c := range map[string]struct {
		signers          []wire.Signer
		namespace, text  string
		unreadable, want error
	}{
		"valid":                {listed, wire.NamespaceOrder, "text", nil, nil},
		"partly readable file": {listed, wire.NamespaceOrder, "text", io.ErrUnexpectedEOF, nil},
		"unreadable file":      {nil, wire.NamespaceOrder, "text", io.ErrUnexpectedEOF, waitingError(wire.OrderSignersUnreadable)},
		"no signers":           {nil, wire.NamespaceOrder, "text", nil, refusedError(wire.OrderSignerUnknown)},
		"other purpose":        {listed, wire.NamespaceBatch, "text", nil, refusedError(wire.OrderSignatureInvalid)},
		"other text":           {listed, wire.NamespaceOrder, "test", nil, refusedError(wire.OrderSignatureInvalid)},
	} {
		verify := NewVerifier(func() ([]wire.Signer, error) { return c.signers, c.unreadable })
		by, err := verify(c.namespace, []byte(c.text), signature)
		expectVerdict(t, name, err, c.want)
		if err == nil && by != listed[0] {
			t.Errorf("%s: got signer %v, want %v", name, by, listed[0])
		}
	}
}

func relayUntil(until time.Time) func(*wire.Order) {
	return func(o *wire.Order) {
		o.Argv, o.Repair = []wire.Exact{wire.RelaySubcommand}, true
		place := wire.RelayPlace{DepotURL: "https://depot.example", DepotPin: "pin", Name: "name", Token: "token"}
		o.Relay = &wire.OrderRelay{Place: place, AuthorizedKey: "key", AuthoritySeed: make([]byte, 32), Until: wire.HashedTime{Time: until}}
	}
}

func TestRelayStartsOnDrainedMachine(t *testing.T) { // R50
	onBench(t, func(b bench) {
		b.r.BlockerCode = func() string { return wire.CodeDraining }
		b.hand("relay", relayUntil(b.now.Add(time.Hour)))
		if b.sessionOf("relay") == nil {
			t.Error("the relay did not start")
		}
	})
}

func TestRelayRequiresFullAccess(t *testing.T) { // R50
	onBench(t, func(b bench) {
		until := b.now.Add(time.Hour)
		relay := relayUntil(until)

		off := false
		b.r.RelaysDisabled = func() bool { return off }
		b.expect(b.hand("full", relay), "full running")
		b.signer = wire.Signer{OrdersOnly: true}
		b.expect(b.hand("orders", relay), "orders refused not_allowed")
		b.signer = wire.Signer{Limits: &wire.SignerLimits{ValidUntil: wire.Time{Time: until}}}
		b.expect(b.hand("expiring", relay), "expiring refused not_allowed")
		b.signer, off = wire.Signer{}, true
		b.expect(b.hand("off", relay), "off refused meetings_off")
	})
}

func TestOrderRequiresAuthorWithAccess(t *testing.T) { // R51
	onBench(t, func(b bench) {
		author := keyOn(audience)
		b.r.Signers = func() ([]wire.Signer, error) { return []wire.Signer{author}, nil }
		authored := func(o *wire.Order) { o.Env = map[string]wire.Exact{wire.AuthorEnvVar: "ci"} }
		b.expect(b.hand("here", authored), "here running")
		author.Limits.ViewOnly = true
		b.expect(b.hand("viewer", authored), "viewer refused "+wire.OrderAuthorEnded)
		author = keyOn("another")
		b.expect(b.hand("elsewhere", authored), "elsewhere refused "+wire.OrderAuthorEnded)
	})
}
