//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestPlanedFindsDirectoryOfSetup(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	server := w.freshServer(lab.HostSpec{})
	says := func(account, line string, words ...string) {
		t.Helper()
		out := w.sh(server, account, line+" 2>&1; echo exit $?.")
		for _, want := range words {
			if !strings.Contains(out, want) {
				t.Errorf("%s: want %q, got\n%s", line, want, out)
			}
		}
	}
	const missing, usage, success = "--data DIR is missing", "exit 2.", "exit 0."
	says("root", "planed status", missing, usage)

	url := "https://" + server.Addr()
	w.setup(server, 0, "created in /var/lib/fleet", "--url "+url)
	says("root", "planed status", url, success)
	says("root", "runuser -u fleet -- planed ca show", "sha256:", success)
	says("dana", "planed status", "run the command as root", "exit 1.")
	says("root", "planed backup /var/lib/fleet/saved.db && stat -c owner=%U /var/lib/fleet/saved.db", "owner=fleet", success)

	// A script whose variable is empty, or which names another directory, must not act on this plane.
	says("root", "planed recover-owner --data ''", missing, usage)
	says("root", "PLANED_DATA=/srv/other planed status", "/srv/other is not the data directory")
	for _, line := range []string{"init --url " + url, "serve", "restore --accept-lost-deletions /var/lib/fleet/saved.db"} {
		says("root", "planed "+line, missing, usage)
	}
}
