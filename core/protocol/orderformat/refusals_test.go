package orderformat

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestLimitedKeyFetchesOnlyAllowedPaths(t *testing.T) { // R37
	for file, want := range map[wire.Exact]bool{
		"/srv/data": true, "/srv/data/a": true,
		"/srv": false, "/srv/database": false, "/srv/data/../keys": false, "srv/data/a": false,
	} {
		key := wire.Signer{Limits: &wire.SignerLimits{FetchDirs: []string{"/srv/data"}}}
		o := &wire.Order{Argv: []wire.Exact{NoCommand}, Depot: &wire.OrderDepot{Fetch: []wire.Exact{"/srv/data/first", file}}}
		if err := CheckLimits(key, o); (err == nil) != want {
			t.Errorf("%s: got %v, want allowed %t", file, err, want)
		}
	}
}

func TestRightToFetchAllowsNothingElse(t *testing.T) { // R37
	for name, change := range map[string]func(*wire.Order, *wire.SignerLimits){
		"viewer":    func(_ *wire.Order, l *wire.SignerLimits) { l.ViewOnly = true },
		"command":   func(o *wire.Order, _ *wire.SignerLimits) { o.Argv[0] = "id" },
		"no fetch":  func(o *wire.Order, _ *wire.SignerLimits) { o.Depot.Fetch = nil },
		"phases":    func(o *wire.Order, _ *wire.SignerLimits) { o.Phases = &wire.OrderPhases{} },
		"release":   func(o *wire.Order, _ *wire.SignerLimits) { o.Release = &wire.ReleaseMark{Name: "till", Version: "v1"} },
		"variable":  func(o *wire.Order, _ *wire.SignerLimits) { o.Env = map[string]wire.Exact{"A": "b"} },
		"input":     func(o *wire.Order, _ *wire.SignerLimits) { o.Input = []byte("x") },
		"workspace": func(o *wire.Order, _ *wire.SignerLimits) { o.Workspace = "site" },
		"directory": func(o *wire.Order, _ *wire.SignerLimits) { o.Dir = "/" },
		"alone":     func(o *wire.Order, _ *wire.SignerLimits) { o.Alone = true },
		"repair":    func(o *wire.Order, _ *wire.SignerLimits) { o.Repair = true },
	} {
		key := wire.Signer{Limits: &wire.SignerLimits{FetchDirs: []string{"/srv"}, Releases: []string{"till"}, Commands: [][]string{{"df"}}}}
		o := &wire.Order{Argv: []wire.Exact{NoCommand}, Depot: &wire.OrderDepot{Fetch: []wire.Exact{"/srv/a"}}}
		if err := CheckLimits(key, o); err != nil {
			t.Fatal(err)
		}
		change(o, key.Limits)
		if CheckLimits(key, o) == nil {
			t.Errorf("%s: allowed", name)
		}
	}
}

func TestProofCoversWholeResult(t *testing.T) { // R48
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	other, _ := machinekey.Derive(secret.FromString("seed"), "two")
	signed, ticket := Result{"m_1", "a", 1}, Ticket{Digest: "digest", Challenge: "challenge"}
	proof, err := signed.Prove(key, ticket)
	if err != nil {
		t.Fatal(err)
	}

	for _, r := range []Result{signed, {"m_2", "a", 1}, {"m_1", "b", 1}, {"m_1", "a", 0}} {
		if got := r.SignedBy(key.Public(), proof); got != (r == signed) {
			t.Errorf("%v: got signed %t", r, got)
		}
	}

	forged, _ := signed.Prove(other, Ticket{Digest: ticket.Digest})
	if signed.SignedBy(key.Public(), forged) || (Ticket{}).VouchedKey(forged) != "" {
		t.Error("another key is accepted")
	}

	forged.Voucher = proof.Voucher
	if ticket.VouchedKey(proof) != key.Public() || ticket.VouchedKey(forged) != "" {
		t.Error("the voucher is not bound to the key")
	}

	proof.Digest = "other"
	if signed.SignedBy(key.Public(), proof) {
		t.Error("the signature does not cover the digest")
	}
}

func TestRenewedKeyRequiresSameAudience(t *testing.T) { // R37
	_, old, _ := example(t)
	_, renewed, _ := example(t)
	if got, err := old.WithAnnouncedKey(renewed.Announcement()); err != nil || got != renewed {
		t.Errorf("got %v, error %v; want %v", got, err, renewed)
	}
	renewed.Audience = strings.Repeat("b2", 32)
	if _, err := old.WithAnnouncedKey(renewed.Announcement()); err == nil {
		t.Error("another machine's announcement is accepted")
	}
}
