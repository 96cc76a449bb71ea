//go:build integration

package year

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestSoleAdministratorReplacesKey(t *testing.T) {
	for name, killStep := range map[string]int{"at once": 0, "killed again and again": 13} {
		t.Run(name, func(t *testing.T) {
			playStory(t, func(w *world, dana, mo *person) {
				w.remove(mo)
				w.resolveAndVerify()
				w.switchOff(w.machines[0])
				w.publish(dana, logger, allLoggers, "")
				w.rest()
				old := *dana
				_, file := w.newKey()
				w.write(dana.home, "new.key", file)

				r := result{exit: exitKilled}
				for at := killStep; r.exit == exitKilled; at += killStep {
					r = w.enter(dana, "fleet team replace-key new.key", at)
				}

				if !r.worked() || strings.Count(r.screen, "\n") > 15 {
					w.failf("the replacement has failed, or is hard to read")
				}

				t.Log(r.screen)
				w.check(os.Remove(filepath.Join(dana.home, keyFile)))
				w.wakeAll()
				w.rest()
				w.rest()
				old.gone = time.Now()
				w.former = append(w.former, &old)
				if w.followHints(dana) > 0 {
					w.failf("the replacement has needed more than one command")
				}

				w.machineJoins()
				w.resolveAndVerify()
			})
		})
	}
}
