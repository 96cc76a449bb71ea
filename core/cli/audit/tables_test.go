package audit

import (
	"testing"
	"time"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestTablesAtDifferentWidths(t *testing.T) {
	var entries []printedEntry
	for _, e := range clitest.AuditChain(2) {
		entries = append(entries, printedEntry{AuditEntry: e})
	}
	clitest.GoldenTable(t, "grid-audit", auditGrid(entries, nil))
}

func TestTimesInDetailsHaveFormOfTable(t *testing.T) {
	at := time.Date(2027, 1, 4, 23, 41, 39, 0, time.Local)
	entry := wire.AuditEntry{Detail: map[string]string{"expires": wire.Time{Time: at}.String(), "role": "owner"}}
	row := auditGrid([]printedEntry{{AuditEntry: entry}}, nil).Rows[0]
	if got, want := row[len(row)-1].Text, "expires=2027-01-04 23:41:39,role=owner"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
