package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestManyMachinesAreGroupedAndHungOneIsEnded(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	table := "Name;Host;User;Fingerprint\r\n"
	for name, account := range map[string]string{"web-2": "dana", "web-10": "erin"} {
		table += strings.Join([]string{name, h.Addr(), account, w.fingerprint(h)}, ";") + "\r\n"
	}
	w.must("fleet", "install", "--hosts", w.saveScript("hosts.csv", table), "-i", w.lab.KeyPath())
	w.must("fleet", "wait", "web-*", "--for", "ready", "--timeout", "2m")

	const grouped = "---------------\nweb-[2,10] (2)\n---------------\nLinux\n"
	for _, args := range [][]string{
		{"exec", "web-*", "--group", "--", "uname"},
		{"run", "web-[2,10]", "--group", "--id", "kernel", "--", "uname"},
		{"order", "output", "kernel", "--group"},
	} {
		if got := w.must("fleet", args...); got != grouped {
			t.Errorf("fleet %s printed %q", args[0], got)
		}
	}
	for words, want := range map[string]string{"order show ": "kernel", "person lock ": "dana", "signers rm web-2 --key ": "SHA256:"} {
		w.poll("the completion of "+words, func() error { // completion gives up on a busy computer
			if got := w.must("fleet", append([]string{"__complete", "words"}, strings.Split(words, " ")...)...); !strings.Contains(got, want) {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
	}

	// On a busy computer, the limit can end before the command has started.
	w.poll("the time limit", func() error {
		r := w.run("fleet", "exec", "web-10,web-2", "--timeout", "3s", "--", "sh", "-c", `[ $USER = dana ] || { trap "" TERM; echo hung; sleep 999; }`)
		if r.exit != 3 || r.out != "web-10: hung\n" || !strings.Contains(r.err, "web-10: the command was ended after 3s") || !strings.Contains(r.err, "failed: web-10\n") {
			w.sh(h, "erin", "pkill -KILL -u erin -x sleep; true")
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	w.nothing(h, "erin", "pgrep -u erin -x sleep")
}
