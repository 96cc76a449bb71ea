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
		if err := CheckSignerLimits(key, o); (err == nil) != want {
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
		key := wire.Signer{Limits: &wire.SignerLimits{FetchDirs: []string{"/srv"}, PublishableReleases: []string{"till"}, AllowedCommands: [][]string{{"df"}}}}
		o := &wire.Order{Argv: []wire.Exact{NoCommand}, Depot: &wire.OrderDepot{Fetch: []wire.Exact{"/srv/a"}}}
		if err := CheckSignerLimits(key, o); err != nil {
			t.Fatal(err)
		}
		change(o, key.Limits)
		if CheckSignerLimits(key, o) == nil {
			t.Errorf("%s: allowed", name)
		}
	}
}

func TestProofCoversWholeResult(t *testing.T) { // R48
	key, _ := machinekey.Derive(secret.FromString("seed"), "one")
	other, _ := machinekey.Derive(secret.FromString("seed"), "two")
	signed, ticket := Result{"m_1", "a", 1}, ResultTicket{ContentDigest: "digest", ChallengeSecret: "challenge"}
	proof, err := signed.SignProof(key, ticket)
	if err != nil {
		t.Fatal(err)
	}

	for _, r := range []Result{signed, {"m_2", "a", 1}, {"m_1", "b", 1}, {"m_1", "a", 0}} {
		if got := r.SignedBy(key.Public(), proof); got != (r == signed) {
			t.Errorf("%v: got signed %t", r, got)
		}
	}

	forged, _ := signed.SignProof(other, ResultTicket{ContentDigest: ticket.ContentDigest})
	if signed.SignedBy(key.Public(), forged) || (ResultTicket{}).VouchedMachineKey(forged) != "" {
		t.Error("another key is accepted")
	}

	forged.KeyVoucher = proof.KeyVoucher
	if ticket.VouchedMachineKey(proof) != key.Public() || ticket.VouchedMachineKey(forged) != "" {
		t.Error("the voucher is not bound to the key")
	}

	proof.OrderDigestPrefix = "other"
	if signed.SignedBy(key.Public(), proof) {
		t.Error("the signature does not cover the digest")
	}
}

func TestRenewedKeyRequiresSameAudience(t *testing.T) { // R37
	_, old, _ := example(t)
	_, renewed, _ := example(t)
	if got, err := old.WithAnnouncedKey(renewed.RenewalAnnouncement()); err != nil || got != renewed {
		t.Errorf("got %v, error %v; want %v", got, err, renewed)
	}
	renewed.Audience = strings.Repeat("b2", 32)
	if _, err := old.WithAnnouncedKey(renewed.RenewalAnnouncement()); err == nil {
		t.Error("another machine's announcement is accepted")
	}
}
