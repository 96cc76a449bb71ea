//go:build integration

package e2e

import (
	"strings"
	"testing"
)

func TestTerminalShowsProgressLabelsAndNextStep(t *testing.T) {
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "box", "--label", "env=prod")
	shown := func(want string, args ...string) string {
		at := w.atTerminal(args...)
		w.screen(&at.screen, want)
		<-at.exit
		return at.screen.String()
	}
	shown("env=prod", "ls")

	rollout := []string{"run", "--all", "--verify", w.saveScript("healthy.sh", "echo healthy >&2"), "--", "true"}
	if screen := shown("box: healthy", rollout...); !strings.Contains(screen, "] 0/1 ") || strings.Contains(screen, "agentd: ") {
		t.Errorf("want a progress bar in place of the agent's notes: %q", screen)
	}
	shown("agentd: verifying the change", append([]string{"-v"}, rollout...)...)

	rollout[1] = "box"
	if screen := shown("healthy", rollout...); !strings.Contains(screen, "s] box: ") || strings.Contains(screen, "agentd: ") {
		t.Errorf("want a status line in place of the agent's notes: %q", screen)
	}

	if screen := shown("batch answer: ", "run", "--all", "--id", "answer", "--", "false"); strings.Contains(screen, "order dismiss") {
		t.Errorf("want a watched failure to be dismissed without a hint: %q", screen)
	}
	if unresolved := w.must("fleet", "order", "ls", "--unresolved"); strings.Contains(unresolved, "answer") {
		t.Errorf("want a watched failure to need no attention: %q", unresolved)
	}

	key, _ := w.newKey("colleague")
	w.must("fleet", "team", "init", t.TempDir()+"/team")
	w.must("fleet", "team", "add", "mo", "--key", key+".pub")
	w.must("fleet", "team", "sync")
	if screen := shown("Left to do:", "team", "rm", "mo"); !strings.Contains(screen, "sent the new member list to 1 machine") ||
		strings.Contains(screen, "box: ") {
		t.Errorf("want a count in place of each machine's result: %q", screen)
	}
}
