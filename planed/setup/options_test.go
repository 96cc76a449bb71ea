package setup

import (
	"slices"
	"testing"
)

func TestOptionsNameTheirFiles(t *testing.T) {
	o := planeOptions{
		commandLine: "{ path=/usr/bin/planed ; argv[]=/usr/bin/planed serve --notify /opt/my tools/mail --audit-sink - $MORE --tls-key=/k ; pid=0 }",
		variables:   "MORE=--tls-cert /c\nPLANED_CONFIG=/etc/planed.conf\nPLANED_NOTIFY=/hidden\n",
		config:      "# pages-tls-key = /old\ngate-token-file = /etc/gate\n",
	}
	want := []string{"/etc/planed.conf", "/opt/my tools/mail", "/c", "/k", "/etc/gate.secondary", "/etc/gate"}
	if got := o.files(); !slices.Equal(got, want) || o.get("audit-sink") != "-" {
		t.Errorf("got %q and the sink %q", got, o.get("audit-sink"))
	}
}
