//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// The backup is from the middle of a batch. One machine is away until after the restore.
func TestRetryAfterRestoreRunsOnlyTheRest(t *testing.T) { // R38
	t.Parallel()
	w := newWorld(t)
	h, names := w.installAccounts(3)
	away := names[2]
	w.must("fleet", "stop", away)
	w.must("fleet", "run", "--all", "--id", "job", "--parallel", "1", "--detach", "--", "sh", "-c",
		"echo ran >>~/runs; until [ -e /tmp/go ]; do sleep 0.1; done")
	w.awaitBatch("job", "the first machine", func(b wire.Batch) bool { return b.Counts.States[wire.OrderRunning] == 1 })
	w.must("planed", "backup", "--data", w.dir+"/plane", w.dir+"/backup.db")
	w.sh(h, "root", "touch /tmp/go")
	twoRan := func(b wire.Batch) bool { return b.Counts.Succeeded == 2 }
	w.awaitBatch("job", "two results", twoRan)

	w.stopPlane()
	w.must("planed", "restore", "--data", w.dir+"/plane", "--accept-lost-deletions", w.dir+"/backup.db")
	w.startPlane()
	w.must("fleet", "login", w.url, "--key", w.lab.KeyPath())
	w.awaitBatch("job", "the answers", twoRan)
	w.fails(0, "1 order may have run", "order", "output", "job")
	w.fails(0, "may have run before the plane was restored: "+away+"\n", "order", "retry", "job")

	w.must("fleet", "start", away)
	w.orderThat("job", "has not run", func(o wire.OrderRecord) bool { return o.Code == wire.OrderNotRun })
	w.must("fleet", "order", "retry", "job")
	w.must("fleet", "order", "wait", "job", "--timeout", longTimeout)
	if runs := strings.Fields(w.sh(h, "root", "for f in /home/*/runs; do wc -l <$f; done")); strings.Join(runs, " ") != "1 1 1" {
		t.Errorf("the machines have run the order %q times", runs)
	}
}
