package wire

import (
	"testing"
	"time"
)

// The hash of an entry must never change, because people verify old logs.
func TestAuditHashIsFixed(t *testing.T) {
	e := AuditEntry{
		Seq:      1,
		At:       HashedTime{Time: time.Date(2026, 1, 2, 3, 4, 5, 6e6, time.UTC)},
		Actor:    "person:dana",
		Action:   "machine.label",
		Subject:  "machine:m_x",
		Detail:   map[string]string{"set.b": "<2>", "set.a": "1"},
		PrevHash: AuditGenesis,
		Hash:     "ignored",
	}

	if sum, ok := e.ComputeHash(); !ok || sum != "acdb4286c4a147b1f030037a4be670aa03fa788263155acae7fee3d596d0af03" {
		t.Errorf("ComputeHash: got sum %s, %t; want the fixed hash", sum, ok)
	}

	for _, prev := range []string{"", "zz", AuditGenesis[2:], AuditGenesis + "00"} {
		e.PrevHash = prev
		if sum, ok := e.ComputeHash(); ok || sum != "" {
			t.Errorf("prev %q is accepted", prev)
		}
	}
}
