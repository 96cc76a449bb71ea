package order

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestKeyMustOutlastPreparation(t *testing.T) { // R37, R51
	for _, asAuthor := range []bool{false, true} {
		for lifetime, want := range map[time.Duration]bool{3 * time.Hour: true, time.Hour: false} {
			onBench(t, func(b bench) {
				key := wire.Signer{Fingerprint: "ci", Limits: &wire.SignerLimits{ValidUntil: wire.Time{Time: b.now.Add(lifetime)}}}
				b.r.Sessions = slowStart{b.world} // takes two hours
				b.r.Signers = func() ([]wire.Signer, error) { return []wire.Signer{key}, nil }
				change := func(o *wire.Order) { o.Env = map[string]wire.Exact{wire.AuthorEnvVar: "ci"} }
				if !asAuthor {
					b.signer, change = key, ordinary
				}
				if said := b.hand("a", change); slices.Contains(said, "a running") != want {
					b.Errorf("key valid for %v, author %t: got requests %q", lifetime, asAuthor, said)
				}
			})
		}
	}
}

func TestEitherClockEnforcesExpiry(t *testing.T) { // R37
	limit := time.Unix(100, 0)
	before := limit.Add(-time.Second)
	for now, want := range map[Clocks]error{
		{before, before}:               nil,
		{before, limit}:                refusedError("expired"),
		{limit, before}:                refusedError("expired"),
		{limit.Add(time.Hour), before}: waitingError(wire.CodeClockSkew),
	} {
		expectVerdict(t, fmt.Sprint(now), now.checkBefore(limit, "expired"), want)
	}
}
