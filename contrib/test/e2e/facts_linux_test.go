//go:build integration

package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/programs"
)

func TestFactsSayWhatRunsWhere(t *testing.T) { // R18, R44
	t.Parallel()
	w := newWorld(t)
	shop, office := w.host(lab.HostSpec{}), w.host(lab.HostSpec{Name: "h2"})
	w.install(shop, "dana", "shop")
	w.install(office, "dana", "office")
	w.must("fleet", "label", "shop", "kind=kiosk")
	prints := func(pattern string, args ...string) {
		t.Helper()
		w.poll("fleet "+strings.Join(args, " "), func() error {
			if r := w.run("fleet", args...); r.exit != 0 || !regexp.MustCompile(pattern).MatchString(r.out) {
				return fmt.Errorf("want %s, got %s", pattern, r)
			}
			return nil
		})
	}
	kernel := regexp.QuoteMeta(strings.TrimSpace(w.sh(shop, "dana", "uname -r")))

	w.sh(shop, "root", "touch /run/reboot-required")
	w.must("fleet", "run", "shop", "--", "sh", "-c", `printf 'app=2.1, beta\ngateway=192.0.2.7\nkernel=1\nkind=server\n' >"$FLEET_FACTS/app"`)
	prints(`(?s)facts: +app=2.1, beta\n.*distribution=debian\n.*gateway=\[address\]\n.*kernel=`+kernel+`\n.*reboot_due=yes\n`, "show", "shop")
	prints(`^NAME +FACT.APP +LABEL.KIND\noffice +- +-\nshop +2.1, beta +kiosk\n$`, "ls", "-o", "name,fact.app,label.kind")
	prints(`^NAME\nshop\n$`, "ls", "-o", "name", "--fact", "app=2.1, beta", "--fact", "reboot_due!=no")
	prints(`^$`, "ls", "-l", "kind=server")
	prints(`^office ansible_host=m_\w+\nshop ansible_host=m_\w+\n\n\[kind_kiosk\]\nshop\n$`, "ls", "-o", "ansible")

	r := w.run("fleet", "run", "--fact", "reboot_due=yes", "--", "touch", "chosen")
	if r.exit != 0 || !strings.Contains(r.String(), "this selection is based on facts") {
		t.Errorf("selection by facts: got %+v, want exit 0 and a notice that it is based on facts", r)
	}
	w.sh(shop, "dana", "test -e chosen")
	w.sh(office, "dana", "test ! -e chosen")

	w.must("fleet", "stop", "office")
	w.setSilence(programs.ShortSilence)
	w.must("fleet", "wait", "office", "--for", "absent", "--timeout", longTimeout)
	prints(`^FACT.KERNEL +MACHINES +PRESENT\n`+kernel+` +2 +1\n$`, "ls", "--count-by", "fact.kernel")
	prints(`(?s)"values": \{\s*"fact.app": "2.1, beta"\s*\},\s*"machines": 1,\s*"present": 1`, "ls", "--count-by", "fact.app", "--json")

	w.fails(2, `unknown column "kernel"`, "ls", "-o", "name,kernel")
	for fact, fails := range map[string]bool{"kernel!=1": false, "kernal!=1": true, "kernel=1": false} {
		if r := w.run("fleet", "ls", "--fact", fact); (r.exit != 0) != fails || strings.Contains(r.err, "did you mean") != fails {
			t.Errorf("--fact %s: %s", fact, r.err)
		}
	}
	w.fails(2, "--fact is empty", "stop", "--fact", "")
	w.fails(2, "not a condition", "ls", "--fact", "kernel")
}

func TestFactsArriveWithResult(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "shop")
	w.must("fleet", "wait", "shop", "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "label", "shop", "fleet.interval=10m") // no check-in brings the facts

	w.poll("the long interval", func() error {
		if m := w.show("shop"); m.IntervalS != 600 {
			return fmt.Errorf("the interval is %g s", m.IntervalS)
		}
		return nil
	})

	for _, version := range []string{"1", "2"} {
		w.must("fleet", "run", "shop", "--", "sh", "-c", `echo app=$0 >"$FLEET_FACTS/app"`, version)
		if got := w.show("shop").Facts["app"]; got != version {
			t.Errorf("after the order, the plane has version %q, want %s", got, version)
		}
	}
}
