package agentclient

import (
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestMatchRequiresAccountAndPlaneRecord(t *testing.T) { // R5
	row := &wire.ConfirmedRecord{MachineID: "m_1"}
	for name, c := range map[string]struct {
		id   wire.Identity
		uid  int
		want string
	}{
		"match":             {wire.Identity{UID: 1000, ConfirmedRow: row}, 1000, ""},
		"account not known": {wire.Identity{UID: 1000, ConfirmedRow: row}, -1, ""},
		"other account":     {wire.Identity{UID: 1000, ConfirmedRow: row}, 1001, "account_mismatch"},
		"login as root":     {wire.Identity{UID: 1000, ConfirmedRow: row}, 0, "account_mismatch"},
		"agent as root":     {wire.Identity{ConfirmedRow: row}, 1000, "account_mismatch"},
		"deleted":           {wire.Identity{UID: 1000, ConfirmedRow: row, CredentialState: wire.CredentialRevoked}, 1000, wire.CodeRevoked},
		"no record":         {wire.Identity{UID: 1000}, 1000, "no_row"},
		"other machine":     {wire.Identity{UID: 1000, ConfirmedRow: &wire.ConfirmedRecord{MachineID: "m_2"}}, 1000, "row_mismatch"},
	} {
		c.id.MachineID = "m_1" // the agent's own claim must not count
		got := ""
		if err := VerifyIdentity(c.id, "m_1", c.uid); err != nil {
			got = fault.Of(err).Code
		}
		if got != c.want {
			t.Errorf("%s: got code %q, want %q", name, got, c.want)
		}
	}
}
