//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestInstallLeavesReleases(t *testing.T) { // R53
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	names := []string{"first", "single", "listed", "spared"}
	var spec lab.HostSpec
	for _, name := range names {
		spec.Accounts = append(spec.Accounts, lab.Account{Name: name})
		w.sys("sh", "-c", `mkdir -p "$0/etc" && echo "secret of $1" >"$0/etc/secret"`, w.dir+"/shops/"+name, name)
	}
	h := w.host(spec)
	w.install(h, "first", "first", "--label", "role=kiosk")
	deploy := w.saveScript("deploy.sh", `cat - "$FLEET_EACH/etc/secret" >>~/installed`)
	if r := w.input("input\n", "fleet", "run", "-l", "role=kiosk", "--release", "till=v1", "--each", w.dir+"/shops", "-i", "--script", deploy); r.exit != 0 {
		t.Fatalf("got %+v, want exit 0", r)
	}

	w.install(h, "single", "single", "--label", "role=kiosk")
	w.install(h, "spared", "spared", "--label", "role=kiosk", "--no-releases")
	line := fmt.Sprintf("listed@%s fingerprint=%s name=listed label.role=kiosk\n", h.Addr(), w.fingerprint(h))
	if r := w.input(line, "fleet", "install", "--hosts", "-", "-i", w.lab.KeyPath()); r.exit != 0 ||
		!strings.Contains(r.err, "queued till=v1 for listed, until ") {
		t.Fatalf(`got %+v, want exit 0 and r.err containing "queued till=v1 for listed, until "`, r)
	}
	for _, name := range names[:3] {
		w.poll("the release on "+name, func() error {
			if got := w.sh(h, name, "cat ~/installed; true"); got != "input\nsecret of "+name+"\n" {
				return fmt.Errorf("it has %q", got)
			}
			return nil
		})
	}
	w.showsSoon("(no order on its way): spared\n", "release", "ls") // a check-in can be older than the result before it
}
