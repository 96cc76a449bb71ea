package order

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

var allowedScript = []byte("echo hello\n")

func limitedKey(fingerprint string) wire.Signer {
	return wire.Signer{Fingerprint: fingerprint, OrdersOnly: true, Limits: &wire.SignerLimits{
		AllowedCommands: [][]string{{"true"}, {"df", "-h"}},
		AllowedScripts:  []wire.AllowedScript{{SHA256: wire.ScriptDigest(allowedScript), Name: "hello.sh"}},
	}}
}

func TestLimitedKeyRunsOnlyWhatIsAllowed(t *testing.T) { // R37
	for name, change := range map[string]func(*wire.Order){
		"other command":    func(o *wire.Order) { o.Argv = []wire.Exact{"id"} },
		"more arguments":   func(o *wire.Order) { o.Argv = []wire.Exact{"df", "-h", "/"} },
		"fewer arguments":  func(o *wire.Order) { o.Argv = []wire.Exact{"df"} },
		"joined words":     func(o *wire.Order) { o.Argv = []wire.Exact{"df -h"} },
		"variable":         func(o *wire.Order) { o.Env = map[string]wire.Exact{"PATH": "/tmp"} },
		"input":            func(o *wire.Order) { o.Input = []byte("x") },
		"workspace":        func(o *wire.Order) { o.Workspace = "site" },
		"directory":        func(o *wire.Order) { o.Dir = "/tmp" },
		"alone":            func(o *wire.Order) { o.Alone = true },
		"repair":           func(o *wire.Order) { o.Repair = true },
		"files":            func(o *wire.Order) { o.Depot = &wire.OrderDepot{Files: &wire.OrderFiles{}} },
		"fetch":            func(o *wire.Order) { o.Depot = &wire.OrderDepot{Fetch: []wire.Exact{".ssh"}} },
		"other verify":     func(o *wire.Order) { o.Phases = &wire.OrderPhases{Verify: &wire.OrderScript{Content: []byte("id")}} },
		"other undo":       func(o *wire.Order) { o.Phases = &wire.OrderPhases{Undo: &wire.OrderScript{Content: []byte("id")}} },
		"script as true":   func(o *wire.Order) { o.Script = []byte("id\n") },
		"script arguments": func(o *wire.Order) { o.Script, o.Argv = allowedScript, []wire.Exact{"df", "-h"} },
	} {
		o := &wire.Order{Argv: []wire.Exact{"true"}}
		change(o)
		if err := applySignerLimits(o, limitedKey("ci")); !reflect.DeepEqual(err, refusedError(wire.OrderNotAllowed)) {
			t.Errorf("%s: confine: got %v, want a refusal as not allowed", name, err)
		}
	}

	withOutput := &wire.Order{Argv: []wire.Exact{"df", "-h"}, InTurn: true, TimeoutS: 5, Depot: &wire.OrderDepot{Readers: []string{"age1"}}}
	if err := applySignerLimits(withOutput, limitedKey("ci")); err != nil {
		t.Error(err)
	}

	script := &wire.Order{Argv: []wire.Exact{"chosen name"}, Script: allowedScript}
	if err := applySignerLimits(script, limitedKey("ci")); err != nil || script.Argv[0] != "hello.sh" {
		t.Errorf(`confine: got script.Argv %v, error %v; want script.Argv[0] = "hello.sh" and no error`, script.Argv, err)
	}

	script.Phases = &wire.OrderPhases{Undo: &wire.OrderScript{Name: "chosen name", Content: allowedScript}}
	if err := applySignerLimits(script, limitedKey("ci")); err != nil || script.Phases.Undo.Name != "hello.sh" {
		t.Errorf(`confine: got %q, error %v; want script.Phases.Undo.Name = "hello.sh" and no error`, script.Phases.Undo.Name, err)
	}
}

func TestEveryOrderFieldIsJudged(t *testing.T) {
	judged := []string{"Schema", "ID", "Machine", "Audience", "Recipient", "Argv", "Env", "Input", "Workspace", "Dir", "TimeoutS", "Replaces",
		"Alone", "Script", "InTurn", "Repair", "NotBefore", "Window", "Depot", "SignedAt", "ExpiresAt", "DepotGrant", "Readers", "Files", "Fetch",
		"Phases", "Verify", "Undo", "WithinS", "SoakS", "Reboot", "Relay", "Release", "Each", "GuardFiles", "Held", "Exclude"}
	for _, document := range []reflect.Type{reflect.TypeFor[wire.Order](), reflect.TypeFor[wire.OrderDepot](), reflect.TypeFor[wire.OrderPhases]()} {
		for field := range document.Fields() {
			if name := field.Name; !slices.Contains(judged, name) {
				t.Errorf("decide in orderformat/limits.go whether a limited key may set %s.%s", document.Name(), name)
			}
		}
	}
}

func TestLimitedKeyReplacesOnlyItsOwnOrders(t *testing.T) { // R37
	tagOf := func(by wire.Signer) string {
		o := &wire.Order{Argv: []wire.Exact{"true"}, Replaces: "update"}
		if err := applySignerLimits(o, by); err != nil {
			t.Fatal(err)
		}
		return o.Replaces
	}
	first, again := tagOf(limitedKey("ci")), tagOf(limitedKey("ci"))
	if first != again || first == tagOf(limitedKey("cron")) || first == tagOf(wire.Signer{}) {
		t.Errorf("the tags are %q and %q", first, again)
	}
}

func TestLimitedKeyStopsOnlyItsOwnOrders(t *testing.T) { // R37
	onBench(t, func(b bench) {
		b.hand("full", ordinary)
		b.signer = limitedKey("cron")
		b.hand("other", ordinary)
		b.signer = limitedKey("ci")
		b.hand("own", ordinary)
		for _, id := range []string{"full", "other", "future"} {
			b.expect(b.stop(b.signStop(thisMachine, id)), "receipt "+id+" not_allowed")
		}

		b.expect(b.stop(b.signStop(thisMachine, "own")), "receipt own")
		if b.sessionOf("full").cutOff != "" || b.sessionOf("other").cutOff != "" || b.sessionOf("own").cutOff == "" {
			t.Error("the wrong orders were ended")
		}
	})
}

func TestLimitedKeyCannotEndAnotherKeysPreparation(t *testing.T) { // R37
	onBench(t, func(b bench) {
		b.r.Sessions, b.r.spawn = hangingStart{b.world}, b.r.startsWG.Go
		b.hand("a", ordinary)
		full := b.signer
		b.signer = limitedKey("ci")
		if said := b.stop(b.signStop(thisMachine, "a")); len(b.r.starting) != 1 {
			t.Errorf("the limited key stopped the order: %q", said)
		}
		b.signer = full
		b.expect(b.stop(b.signStop(thisMachine, "a")), "a refused stopped", "receipt a")
	})
}

func TestKeyEndsAtItsTime(t *testing.T) { // R37
	onBench(t, func(b bench) {
		b.signer = wire.Signer{Limits: &wire.SignerLimits{ValidUntil: wire.Time{Time: b.now.Add(10 * time.Minute)}}}
		b.expect(b.hand("early", ordinary), "early running")
		b.now = b.now.Add(10 * time.Minute)
		b.expect(b.hand("late", ordinary), "late refused signer_expired")
		b.expect(b.stop(b.signStop(thisMachine, "early")), "receipt early signer_expired")
		b.ahead = -5 * time.Minute
		b.hand("slow-clock", ordinary)
		if b.sessionOf("slow-clock") != nil {
			t.Error("a slow clock extends the key's time")
		}
	})
}
