package team

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/workstation/teamdir"
)

func TestQuarantineOffersOnlySafeCommands(t *testing.T) { // R46
	for _, row := range []struct {
		name           string
		labels         map[string]string
		hasReplacedKey bool
		want, unwanted string
	}{
		{name: "ordinary labels", labels: map[string]string{"env": "prod"},
			want: "to confirm it: fleet rename m_a kiosk && fleet label m_a env=prod unconfirmed-\n", unwanted: "also had"},
		{name: "fleet's own labels", labels: map[string]string{"env": "prod", "fleet.freeze": "all", "replaced-by": "db"},
			want: "command: fleet.freeze=all replaced-by=db\n  to confirm it: fleet rename m_a kiosk && fleet label m_a env=prod unconfirmed-\n", unwanted: "admit"},
		{name: "unconfirmed before", labels: map[string]string{"unconfirmed": "yes"}, want: "fleet label m_a unconfirmed=yes\n", unwanted: "unconfirmed-"},
		{name: "a replaced key", hasReplacedKey: true, want: "admit it again\n  to delete it: fleet delete m_a", unwanted: "fleet label"},
	} {
		t.Run(row.name, func(t *testing.T) {
			m := teamdir.Machine{ID: "m_a", Name: "kiosk", Labels: row.labels}
			got := strings.Join(claimOf(teamdir.QuarantinedMachine{Machine: m, HasReplacedKey: row.hasReplacedKey}).choices(), "\n")
			if !strings.Contains(got, row.want) || strings.Contains(got, row.unwanted) {
				t.Errorf("got\n%s\nwant %q, and not %q", got, row.want, row.unwanted)
			}
		})
	}
}
