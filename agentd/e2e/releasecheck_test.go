//go:build integration

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/clock"
	"fleet.example/fleet/core/protocol/wire"
)

// verified returns a change that makes an order a version of till, with an entry and with this script to verify it.
func (c change) verified(number int64, verify string) func(*wire.Order) {
	return func(o *wire.Order) {
		till(number)(o)
		c.each(false, "kiosk")(o)
		o.Dir = c.work
		o.Phases = &wire.OrderPhases{WithinS: 60, SoakS: 1, Undo: &wire.OrderScript{Name: "back.sh", Content: []byte("touch undone")},
			Verify: &wire.OrderScript{Name: "healthy.sh", Content: []byte(verify)}}
	}
}

func (c change) awaitChecks(text string) {
	c.t.Helper()
	c.waitFor("checks with "+text, func() bool {
		c.agentd("", "probe") // its exit code depends on this computer
		out, _, _ := c.agentd("", "health", "--json")
		return strings.Contains(out, text)
	})
}

func TestCheckKeepsEntryAndJudgesUndo(t *testing.T) { // R47, R51
	t.Parallel()
	c := newChange(t)
	c.runs("good", "true", c.verified(1, `echo "$FLEET_VERSION $(cat "$FLEET_EACH") ${FLEET_UNDONE-no}"`), "done 0")
	c.awaitChecks("v1 kiosk no")

	c.send("exit 3", "", "", c.verified(2, "false"))
	c.awaitFile("undone")
	c.expect("done undone 3", "v1 kiosk 1")

	c.plane.send(c.signed(c.plane, c.orderAudienceKey(), c.key, "files", "true", c.verified(3, `test -e "$FLEET_FILES/kiosk"`)))
	c.ends("files", "done 0")
	c.has("[till=v3]")
	c.awaitChecks(`"checks": []`)
}

func TestCheckAndOrdersEndWithTheirAuthor(t *testing.T) { // R51
	t.Parallel()
	c := newChange(t)
	job := newSigner(t).PublicKey()
	c.must(string(ssh.MarshalAuthorizedKey(job)), "signers", "add", "--allow", "true", "--allow-release", "till")
	byJob := func(number int64) func(*wire.Order) {
		return func(o *wire.Order) {
			c.verified(number, "touch checked")(o)
			o.Env = map[string]wire.Exact{wire.AuthorEnvVar: wire.Exact(ssh.FingerprintSHA256(job))}
		}
	}
	c.runs("first", "true", byJob(1), "done 0")
	c.must("", "signers", "rm", ssh.FingerprintSHA256(job))
	c.awaitChecks(`"` + wire.HealthStopped + `"`)
	os.Remove(c.work + "/checked")
	c.runs("second", "true", byJob(2), "refused "+wire.OrderAuthorEnded)
	c.awaitChecks(`"` + wire.HealthStopped + `"`)
	if _, err := os.Stat(c.work + "/checked"); err == nil {
		t.Error("the check has run after the removal of its author")
	}

	c.runs("keep", "exit 1", till(1), "done 0")
	c.awaitFile("checked")
}

func TestOrderStartsOnlyInItsWindow(t *testing.T) { // R37
	t.Parallel()
	c := newChange(t)
	between := func(from, to time.Duration) func(*wire.Order) {
		now := time.Now().In(clock.CurrentZone())
		return func(o *wire.Order) {
			o.Window, _ = wire.ParseDailyWindow(now.Add(from).Format("15:04-") + now.Add(to).Format("15:04"))
		}
	}
	c.runs("now", "true", between(-2*time.Hour, 2*time.Hour), "done 0")
	c.runs("later", "true", between(2*time.Hour, 4*time.Hour), "waiting "+wire.OrderOutsideWindow)
}
