//go:build integration

package e2e

import (
	"fmt"
	"regexp"
	"slices"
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
	w.must("fleet", "wait", "web-*", "--for", "ready", "--timeout", longTimeout)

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

	w.checkChoosing()

	// On a busy computer, the limit can end before the command has started.
	w.poll("the time limit", func() error {
		r := w.run("fleet", "exec", "web-10,web-2", "--timeout", "3s", "--", "sh", "-c", `[ $USER = dana ] || { trap "" TERM; echo hung; sleep 999; }`)
		if r.exit != 3 || r.out != "web-10: hung\n" || !strings.Contains(r.err, "web-10: the command was stopped after 3s") ||
			!strings.Contains(r.err, "failed: web-10\n") {
			w.sh(h, "erin", "pkill -KILL -u erin -x sleep; true")
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	w.nothing(h, "erin", "pgrep -u erin -x sleep")

	w.must("fleet", "host", "unlink", "web-10")
	r := w.run("fleet", "exec", "--all", "--reachable", "--", "id", "-un")
	if r.exit != 0 || r.out != "web-2: dana\n" || !strings.Contains(r.err, "skipped machines without a link: web-10") || !strings.Contains(r.err, "fleet run") {
		t.Errorf("want only the machine with a link, and a hint for the other one, got %s", r)
	}
}

// checkChoosing checks on which machines a command runs, for each way to choose them.
func (w *world) checkChoosing() {
	w.t.Helper()
	w.must("fleet", "label", "web-2", "rack=a")
	w.must("fleet", "label", "web-10", "rack=b")
	for _, choice := range [][]string{{"web-*", "--except", "web-10"}, {"-l", "rack in (a,c)"}, {"-"}} {
		r := w.input("web-2\n", "fleet", slices.Concat([]string{"exec", "-n"}, choice, []string{"--", "id", "-un"})...)
		if r.exit != 0 || r.out != "web-2: dana\n" {
			w.t.Errorf("%q: want only web-2, got %s", choice, r)
		}
	}
	for selector, want := range map[string]string{"rak=a": "did you mean rack", "name!=web-2": "--except"} {
		if r := w.run("fleet", "ls", "-l", selector); r.exit != 5 || !strings.Contains(r.err, "no machine has the label") || !strings.Contains(r.err, want) {
			w.t.Errorf("%s: want an error with %q, got %s", selector, want, r)
		}
	}

	r := w.run("fleet", "exec", "web-*", "--", "sh", "-c", "id -un; test $USER = dana")
	repeat := regexp.MustCompile(`fleet exec .*`).FindString(r.err)
	shell := *w
	shell.bin = "/bin"
	if again := shell.run("sh", "-c", repeat); !strings.Contains(again.out, "erin") || strings.Contains(again.out, "dana") {
		w.t.Errorf("want a command that repeats only the failure, got %q: %s", repeat, again)
	}
}
