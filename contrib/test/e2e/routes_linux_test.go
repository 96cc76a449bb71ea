//go:build integration

package e2e

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// everydayLine is a shell command that runs once with $M set to a linked machine, and once with a machine without SSH.
type everydayLine struct {
	line string
	exit int
	says string // part of standard output or standard error
	// differs explains an intended difference. The machine without SSH then has the exit code and the words below.
	differs     string
	relayedExit int
	relayedSays string
}

var everydayLines = []everydayLine{
	{line: `fleet exec $M -- echo hello`, says: "hello\n"},
	{line: `echo piped | fleet exec -i $M -- cat`, says: "piped\n"},
	{line: `fleet exec $M -- sh -c 'echo out; echo err >&2' 2>&1 | sort | tail -1`, says: "out\n"},
	{line: `fleet exec $M --dir /etc --env A=b -- sh -c 'echo $PWD $A'`, says: "/etc b\n"},
	{line: `fleet exec $M --script hello.sh -- you`, says: "hello you\n"},
	{line: `echo 'echo $((6*7))' | fleet rsh $M`, says: "42\n"},
	{line: `fleet cp menu.txt $M:copy.txt >/dev/null 2>&1 && fleet file cat $M:copy.txt`, says: "lentils\n"},
	{line: `echo note | fleet file write $M:note && fleet file cat $M:note && fleet file rm $M:note`, says: "note\n"},
	{line: `rsync -a -e 'fleet rsh' menu.txt $M:www/ && fleet exec $M -- ls www`, says: "menu.txt\n"},
	{line: `mkdir $M.d; fleet cp "$M:www/*.txt" $M.d 2>&1 | grep '^ *rsync' | setsid -w sh -e && cat $M.d/*`, says: "lentils\n"},
	{line: `fleet exec $M --dry-run -- true`, says: "would run the command"},
	{line: `fleet workspace ls $M`},
	{line: `fleet run $M -- echo hello`, says: "hello\n"},
	{line: `fleet run $M --file menu.txt -- sh -c 'cat $FLEET_FILES/menu.txt'`, says: "lentils\n"},

	{line: `fleet exec $M -- sh -c 'echo broken >&2; exit 7'`, exit: 7, says: "broken\n"},
	{line: `fleet exec $M -- uptimee`, exit: 127, says: "uptimee: executable file not found"},
	{line: `fleet exec $M -- 'ls | wc'`, exit: 127, says: "without a shell"},
	{line: `fleet exec $M --dir /nowhere -- true`, exit: 127, says: "cannot use working directory"},
	{line: `fleet exec $M -w nowhere -- true`, exit: 255, says: "nowhere"},
	{line: `fleet cp $M:missing.txt .`, exit: 5, says: "missing.txt"},
	{line: `fleet file cat $M:/etc/shadow`, exit: 9, says: "permission denied"},
	{line: `fleet kill $M nothing`, exit: 5, says: "nothing"},
	{line: `fleet run $M -- sh -c 'echo broken >&2; exit 7'`, exit: 7, says: "broken\n"},
	{line: `fleet run $M -- uptimee`, exit: 127, says: "uptimee: executable file not found"},
	{line: `fleet run $M -- /etc/passwd`, exit: 126, says: "/etc/passwd"},
	{line: `fleet run $M --script report.py`, exit: 127, says: "python9"},
	{line: `fleet run $M --dir /nowhere -- true`, exit: 127, says: "cannot use working directory"},
	{line: `fleet run $M --file menu.txt -- uptimee`, exit: 127, says: "uptimee"},
	{line: `fleet run $M --file menu.txt --dir /nowhere -- true`, exit: 127, says: "/nowhere"},
	{line: `fleet run $M --json -- uptimee | grep -c 'uptimee: executable file not found'`, says: "1\n"},
	{line: `setsid -w fleet exec $M -- echo hello`, says: "hello\n"},
	{line: `setsid -w fleet exec $M --strict --no-input -- echo hello`, says: "hello\n"},
	{line: `setsid -w fleet exec "$M*" -- true`, says: "1 ok"},

	{line: `fleet exec $M --or-depot=false -- true`, differs: "relaying is off", relayedExit: 255, relayedSays: "no SSH destination"},
	{
		line:        `fleet stop $M --dry-run`,
		says:        "would stop",
		differs:     "nothing could start the agent again",
		relayedExit: 5,
		relayedSays: "run agentd stop on the machine",
	},
}

// findsBellInLog fails unless the account's agent has waited at the depot.
const findsBellInLog = `find ~ -name agentd.log -exec cat {} + | grep 'waiting at the depot'`

// perMachine matches what differs between any two machines or runs.
var perMachine = regexp.MustCompile(`\b(web|kiosk|dana|erin|[a-z]_[a-z0-9]{8,})\b|batch \S+|order (output|dismiss|retry) \S+`)

// redirected runs a shell command that has a controlling terminal, but none of its standard streams on it.
func (w *world) redirected(machine, line string) result {
	w.t.Helper()
	script := fmt.Sprintf("cd %s/home; export M=%s; unset FLEET_NO_INPUT; (%s) </dev/null >$M.out 2>$M.err", w.dir, machine, line)
	system := *w
	system.bin = "/usr/bin"
	r := system.run("script", "-qec", script, "/dev/null")
	out, _ := os.ReadFile(w.dir + "/home/" + machine + ".out")
	errOut, _ := os.ReadFile(w.dir + "/home/" + machine + ".err")
	return result{string(out), string(errOut), r.exit}
}

func (l everydayLine) check(w *world) {
	linked := w.redirected("web", l.line)
	relayed := w.redirected("kiosk", l.line)
	if linked.exit != l.exit || !strings.Contains(linked.out+linked.err, l.says) {
		w.t.Errorf("%s\nover SSH, want exit %d and %q, got %s", l.line, l.exit, l.says, linked)
	}

	if l.differs != "" {
		if relayed.exit != l.relayedExit || !strings.Contains(relayed.err, l.relayedSays) {
			w.t.Errorf("%s\n%s, so want exit %d and %q, got %s", l.line, l.differs, l.relayedExit, l.relayedSays, relayed)
		}
	} else if perMachine.ReplaceAllString(linked.String(), "_") != perMachine.ReplaceAllString(relayed.String(), "_") {
		w.t.Errorf("%s\nthe routes differ; over SSH: %s\nwithout SSH: %s", l.line, linked, relayed)
	}
}

func TestBothRoutesBehaveAlike(t *testing.T) {
	t.Parallel()
	needs(t, "rsync")
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.install(h, "dana", "web")
	w.must("fleet", "artifact", "bundle", "--out", w.dir+"/fleet-join.sh")
	w.joinWithoutSSH(h, "erin", "kiosk")
	w.must("fleet", "wait", "web", "--for", "ready", "--timeout", longTimeout)
	for name, content := range map[string]string{"menu.txt": "lentils\n", "hello.sh": "#!/bin/sh\necho hello $1\n", "report.py": "#!/usr/bin/python9\n"} {
		if err := os.WriteFile(w.dir+"/home/"+name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	t.Run("selection at a terminal", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "admit", "away", "--out", w.dir+"/admissions")
		all := w.typing("exec", "--all", "--parallel", "1", "--", "id", "-un")
		all.ends("2 ok, 1 failed")
		screen := all.screen.String()
		at := func(words string) int { return strings.Index(screen, words) }
		order := []int{0, at("asking kiosk to connect"), at("web: dana"), at("kiosk: erin")}
		if !slices.IsSorted(order) || at("has never checked in") < 0 {
			t.Errorf("want web before kiosk, and no wait for the absent machine, got:\n%s", screen)
		}
		w.typing("exec", "web,kiosk", "--strict", "--", "true").ends("2 ok")
	})

	t.Run("selection in a script", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "exec", "web,kiosk", "--", "true")
		if shown := w.must("fleet", "show", "web"); strings.Contains(shown, "still open") {
			t.Errorf("the linked machine was relayed:\n%s", shown)
		}
	})

	t.Run("everyday lines", func(t *testing.T) {
		for _, l := range everydayLines {
			l.check(w.as(t))
		}
	})

	t.Run("run shows the next check-in", func(t *testing.T) {
		resume := w.as(t).suspend(h)
		run := w.as(t).typing("run", "kiosk", "--", "echo", "has run")
		run.shows("waiting for kiosk to fetch the order (next check-in in")
		resume()
		run.ends("has run")
	})

	t.Run("only the machine without a proxy has a bell", func(t *testing.T) { // R64
		w := w.as(t)
		w.sh(h, "dana", findsBellInLog)
		w.nothing(h, "erin", findsBellInLog+" || true")
		w.sh(h, "erin", "find ~ -name joined | grep .")
	})
	if orders := w.must("fleet", "show", "kiosk"); strings.Count(orders, "still open") != 1 {
		t.Errorf("want one relay for all commands, got:\n%s", orders)
	}
}
